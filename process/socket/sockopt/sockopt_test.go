package sockopt

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

func TestOptionOfANewerRelease(t *testing.T) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	s := Socket{Sys: kernel.New(nil), FD: fd, Kind: UDP, Family: unix.AF_INET}
	own, _, err := s.Read()
	if err = errors.Join(err, s.Write(own)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []image.SocketOptions{{Options: map[string]int{"newer": 1}}, {Settings: map[string]string{"newer": "x"}}} {
		if err := s.Write(want); !errors.Is(err, image.ErrVersion) {
			t.Errorf("%v: %v", want, err)
		}
	}
}
