package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/kernel"
)

// PortLimit bounds the time that the restore of a tree waits for its ports. When processes are killed,
// the kernel keeps the addresses of their connections for 60 s (TIME_WAIT), and only root can end that.
const PortLimit = 75 * time.Second

// portSlice is the pause between two attempts to get a port.
const portSlice = 50 * time.Millisecond

// bind gives a socket an address. With wait, it waits for the connections that hold the address; a
// listener of another program is not waited for.
func (r *Restored) bind(ctx context.Context, fd, family int, at netip.AddrPort, wait bool) error {
	sys := r.streams.sys
	if err := sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return err
	}
	defer r.noteWait(at, time.Now())
	for {
		err := sys.Bind(fd, kernel.Sockaddr(family, at))
		if !wait || !errors.Is(err, unix.EADDRINUSE) || !r.mayBeFreed(family, at) {
			return taken(at, err)
		}
		if ended := sleep(ctx, portSlice); ended != nil {
			return errors.Join(taken(at, err), ended)
		}
	}
}

// mayBeFreed reports whether it is worth waiting for an address that is in use.
func (r *Restored) mayBeFreed(family int, at netip.AddrPort) bool {
	return time.Since(r.began) < PortLimit && !r.streams.listens(family, at)
}

// noteWait tells the user of a long wait for an address.
func (r *Restored) noteWait(at netip.AddrPort, since time.Time) {
	if took := time.Since(since); took > forgetLimit {
		r.Notes = append(r.Notes, fmt.Sprintf("waited %v for port %d, which earlier connections still held", took.Round(time.Second), at.Port()))
	}
}

// taken adds to an "address in use" error what it means here.
func taken(a netip.AddrPort, err error) error {
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return fmt.Errorf("another program has address %v; end it, or restart on another node: %w", a, err)
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return fmt.Errorf("address %v cannot be had here: %w", a, err)
	}
	return err
}

// Listens reports whether any process of the caller's network listens at a TCP address.
func Listens(at netip.AddrPort) bool {
	family := unix.AF_INET6
	if at.Addr().Is4() {
		family = unix.AF_INET
	}
	return NewTree(kernel.New(nil), zerolog.Nop()).listens(family, at)
}
