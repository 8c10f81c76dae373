package socket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// pollSlice bounds one wait for room in a send buffer, so that the end of the
// context is noticed.
const pollSlice = 50 * time.Millisecond

// Release activates the connections: it writes the bytes that were not sent at the epoch, and ends
// again the streams that had ended. The processes are still frozen; they may go on when it returns.
//
// Precondition: Restore has returned on every pod of the job.
// Expected errors: kernel errors with ECONNRESET (the other end is not there);
// the context's, when a send buffer stays full. It may be called again.
func (r *Restored) Release(ctx context.Context) error {
	if r.streams.local {
		return r.endTree(ctx)
	}
	if err := r.activate(ctx); err != nil {
		return err
	}
	return r.requeue()
}

func (r *Restored) activate(ctx context.Context) error {
	if h := r.streams.promoted.onHost(); h != nil {
		if err := h.cache.noteRestored(ctx, r); err != nil {
			return err
		}
		return r.releaseHosted(ctx, h)
	}
	// All ends leave repair mode before bytes are sent: the other end may be ours,
	// too.
	err := each(ctx, r.live.files, r.sockets, grain, func(k *socket) error { return k.named("release", k.wake()) })
	if err != nil {
		return err
	}
	return each(ctx, r.live.files, r.sockets, grain, func(k *socket) error { return k.named("refill", k.refill(ctx)) })
}

// wake leaves repair mode.
func (k *socket) wake() error {
	if k.released {
		return nil
	}
	peer := k.connected() && !k.want.PeerGone
	if err := leaveRepair(k.sys, k.fd(), peer, k.want.Options[sockopt.ReuseAddr]); err != nil {
		return err
	}
	if peer || !k.connected() {
		if err := k.sys.TCPAcceptAll(k.fd()); err != nil && !errors.Is(err, unix.ENOENT) {
			return err
		}
	}
	k.released = true
	return k.breakOff()
}

// refill writes the bytes in flight, ends streams that had ended, and gives the
// buffers their size.
func (k *socket) refill(ctx context.Context) error {
	if k.want.State == stateListen {
		return nil
	}
	if k.connected() {
		if err := k.writeAll(ctx, k.fd(), k.want.Send); err != nil {
			return err
		}
		if err := k.end(k.want.Closed, k.want.EOF); err != nil {
			return err
		}
	}
	if k.want.Options[sockopt.Cork] != 0 {
		if err := k.sys.SetSockInt(k.fd(), unix.IPPROTO_TCP, unix.TCP_CORK, 1); err != nil {
			return err
		}
	}
	err := k.options().Finish(k.want.SocketOptions)
	if k.tried = true; err != nil {
		return err
	}
	return k.lockBuffers()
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
