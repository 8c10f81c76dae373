package message

import (
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Other programs open and close raw sockets while the table is read.
func TestRawSocketIsFoundWhileOthersClose(t *testing.T) {
	open := func() (int, error) { return unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 253) }
	fd, err := open()
	if err != nil {
		t.Skipf("no raw socket: %v", err)
	}
	defer func() { _ = unix.Close(fd) }()
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		t.Fatal(err)
	}
	var stop atomic.Bool
	var others sync.WaitGroup
	defer others.Wait()
	defer stop.Store(true)
	others.Go(func() {
		for !stop.Load() {
			var fds [40]int // more than a page of rows
			for i := range fds {
				fds[i], _ = open()
			}
			for _, other := range fds {
				_ = unix.Close(other)
			}
		}
	})
	for range 1000 {
		if _, why, err := DescribeRaw(kernel.New(nil), fd, st.Ino); err != nil || why != "" {
			t.Fatal(why, err)
		}
	}
}
