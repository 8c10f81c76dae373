package sockopt

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

func BenchmarkRead(b *testing.B) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		b.Fatal(err)
	}
	defer unix.Close(fd)
	s := Socket{Sys: kernel.New(nil), FD: fd, Kind: Conn, Family: unix.AF_INET}
	o, _, err := s.Read()
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(len(o.Options)), "options")
	for b.Loop() {
		if _, _, err := s.Read(); err != nil {
			b.Fatal(err)
		}
	}
}
