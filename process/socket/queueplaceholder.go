package socket

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// placeholder is the client's end of a connection that waits in the kernel's queue in place of those in Queues. It makes
// poll(2) report the listener, and is reset when the program closes the listener.
type placeholder struct {
	file     *os.File
	listener uint64 // 0 if it has reached another listener that shares the port (SO_REUSEPORT)
}

// updatePlaceholder sees to it that a listener has a placeholder exactly if Queues has connections for it.
//
// Precondition: mu is held.
func (q *Queues) updatePlaceholder(listener int, cookie uint64) (err error) {
	for more := true; more && err == nil && len(q.byListener[cookie]) == 0 && (q.hasPlaceholder(cookie) || q.hasPlaceholder(0)); {
		more, err = q.dequeue(listener, cookie) // clients may have come before the placeholder, and each takes a descriptor
	}
	for began := time.Now(); len(q.byListener[cookie]) > 0 && !q.hasPlaceholder(cookie); {
		full, err := q.addPlaceholder(listener, cookie)
		if full {
			break
		}
		if time.Since(began) > connectLimit {
			return fmt.Errorf("keep the listener readable: %w", cmp.Or(err, kernel.ErrTimeout))
		}
		if err != nil { // the program would never learn of its connections
			time.Sleep(portSlice)
		}
	}
	return err
}

func (q *Queues) hasPlaceholder(listener uint64) bool {
	for _, p := range q.placeholders {
		if p.listener == listener {
			return true
		}
	}
	return false
}

// addPlaceholder connects to the address of a listener, unless its queue is full, or it has stopped listening.
func (q *Queues) addPlaceholder(listener int, cookie uint64) (full bool, err error) {
	before, err := q.sys.TCPInfo(listener)
	if err != nil || before.State != stateListen || before.Unacked > before.Sacked { // the length of the queue, and the backlog
		return err == nil, err
	}
	target, err := q.findTarget(listener, q.byListener[cookie][0])
	if err != nil {
		return false, err
	}
	fd, f, err := q.beginPlaceholder(target)
	if err != nil {
		return false, err
	}
	// The byte shows whether the handshake has worked, and TCP_DEFER_ACCEPT waits for it.
	_, _ = q.sys.Poll(fd, unix.POLLOUT, int(pollSlice.Milliseconds()))
	sent, _ := q.sys.Send(fd, []byte{0})
	_, _ = q.sys.Poll(listener, unix.POLLIN, 2)
	p := &placeholder{file: os.NewFile(uintptr(fd), "placeholder")} //nolint:gosec // a descriptor
	after, err := q.sys.TCPInfo(listener)
	shared, sharedErr := q.sys.SockInt(listener, unix.SOL_SOCKET, unix.SO_REUSEPORT)
	if err = errors.Join(err, sharedErr); err == nil && sent > 0 && (shared == 0 || after.Unacked > before.Unacked) {
		p.listener = cookie
	}
	q.placeholders[f] = p
	go q.watchPlaceholder(f, p) // ends with the placeholder
	if sent <= 0 {
		err = errors.Join(err, fmt.Errorf("connect to %v: %w", f.remote, unix.ENOTCONN))
	}
	return false, err
}

// beginPlaceholder starts to connect a socket that does not block, and is reset when it is closed.
func (q *Queues) beginPlaceholder(to netip.AddrPort) (fd int, f flow, err error) {
	if fd, err = q.sys.Socket(-1, familyOf(to)); err != nil {
		return -1, f, err
	}
	err = errors.Join(unix.SetNonblock(fd, true), q.sys.SetSockLinger(fd, true, 0))
	if err == nil {
		err = q.sys.StartConnect(fd, kernel.Sockaddr(familyOf(to), to))
	}
	if err != nil {
		return -1, f, errors.Join(err, unix.Close(fd))
	}
	local, _ := kernel.AddrOf(unix.Getsockname(fd)) // it is a TCP socket
	return fd, flow{local, to}, nil
}

// findTarget returns a real address of a listener, which has taken the connection c.
func (q *Queues) findTarget(listener int, c *Queued) (netip.AddrPort, error) {
	at, err := kernel.AddrOf(q.sys.SockName(listener))
	if at.Addr().IsUnspecified() {
		at = netip.AddrPortFrom(c.actual.local.Addr(), at.Port())
	}
	return at, err
}

func familyOf(at netip.AddrPort) int {
	if at.Addr().Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// watchPlaceholder resets the connections of a listener when the kernel resets their placeholder.
func (q *Queues) watchPlaceholder(f flow, p *placeholder) {
	_, _ = p.file.Read(make([]byte, 1)) // nothing is ever sent
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.placeholders[f] == p && q.removePlaceholder(f) && !q.frozen {
		q.resetAll(p.listener)
	}
}

// removePlaceholder closes the placeholder with these addresses, or returns false. Precondition: mu is held.
func (q *Queues) removePlaceholder(f flow) bool {
	p := q.placeholders[f]
	if p != nil {
		delete(q.placeholders, f)
		_ = p.file.Close() // its byte means nothing
	}
	return p != nil
}
