package socket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// pollSlice bounds one wait for room in a send buffer, so that the end of the
// context is noticed.
const pollSlice = 50 * time.Millisecond

// Release ends again the streams that had ended. The processes are still frozen; they may go on when it returns.
//
// Precondition: Restore has returned on every pod of the job.
// Expected errors: kernel errors. It may be called again.
func (r *Restored) Release(ctx context.Context) error {
	if r.streams.local {
		return r.endTree(ctx)
	}
	h := r.streams.hosted
	if err := h.cache.noteRestored(ctx, r); err != nil {
		return err
	}
	if err := r.releaseHosted(ctx, h); err != nil {
		return err
	}
	return r.requeue()
}

func (k *socket) writeAll(ctx context.Context, fd int, data []byte) error {
	n, err := sendAll(ctx, k.sys, fd, data[k.sent:])
	k.sent += n
	return err
}

// sendAll writes b to a socket, and returns how many bytes were written.
func sendAll(ctx context.Context, sys *kernel.Sys, fd int, b []byte) (sent int, err error) {
	for sent < len(b) {
		n, err := sys.Send(fd, b[sent:])
		if err != nil {
			return sent, err
		}
		if sent += n; n > 0 {
			continue
		}
		if ctx.Err() != nil {
			return sent, fmt.Errorf("%d of %d bytes written: %w", sent, len(b), context.Cause(ctx))
		}
		if _, err := sys.Poll(fd, unix.POLLOUT, int(pollSlice.Milliseconds())); err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// end shuts down the streams that had ended. Shutting down for reading is local: it sends no packet,
// and the bytes before the end stay readable.
func (k *socket) end(write, read bool) error {
	if write {
		if err := k.sys.Shutdown(k.fd(), unix.SHUT_WR); err != nil && !errors.Is(err, unix.ENOTCONN) {
			return err
		}
	}
	if read {
		if err := k.sys.Shutdown(k.fd(), unix.SHUT_RD); err != nil && !errors.Is(err, unix.ENOTCONN) {
			return err
		}
	}
	return nil
}
