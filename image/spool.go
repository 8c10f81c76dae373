package image

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// spool appends to a file in the background, in order, so that the disk stays busy while its caller computes
// checksums. It is used by one goroutine.
type spool struct {
	f    directFile // for the caller only when no write is under way
	name string
	last *spooled // nil before the first
}

// spooled is one write of a spool.
type spooled struct {
	bytes int64
	done  chan struct{}
	err   error // its own or that of an earlier one; valid when done is closed
}

// wait returns when this write and all before it have ended. w may be nil.
func (w *spooled) wait() error {
	if w == nil {
		return nil
	}
	<-w.done
	return w.err
}

// unwritten returns the bytes of w if it is still under way. w may be nil.
func (w *spooled) unwritten() int64 {
	if w == nil {
		return 0
	}
	select {
	case <-w.done:
		return 0
	default:
		return w.bytes
	}
}

// add queues bufs, which end at offset end. They must not change until the write has ended.
func (s *spool) add(bufs [][]byte, off, end int64) {
	before, w := s.last, &spooled{bytes: end - off, done: make(chan struct{})}
	s.last = w
	go func() {
		defer close(w.done)
		if w.err = before.wait(); w.err == nil {
			w.err = s.pwritev(slices.Clone(bufs), off)
		}
	}()
}

// pwritev writes all of bufs at off; when the kernel refuses direct writing (EINVAL) it goes on without.
func (s *spool) pwritev(bufs [][]byte, off int64) error {
	for len(bufs) > 0 {
		n, err := unix.Pwritev(int(s.f.Fd()), bufs, off)
		switch {
		case errors.Is(err, unix.EINTR), s.f.refused(err):
			continue
		case err != nil:
			return fmt.Errorf("write %s at %d: %w", s.name, off, err)
		case n == 0:
			return fmt.Errorf("write %s at %d: %w", s.name, off, unix.ENOSPC)
		}
		off += int64(n)
		bufs = advance(bufs, n)
	}
	return nil
}

// advance drops the first n bytes of bufs.
func advance(bufs [][]byte, n int) [][]byte {
	for len(bufs) > 0 && n >= len(bufs[0]) {
		n -= len(bufs[0])
		bufs = bufs[1:]
	}
	if n > 0 {
		bufs[0] = bufs[0][n:]
	}
	return bufs
}
