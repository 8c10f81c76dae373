package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// NewTree returns Streams for the processes of one tree that live in the caller's
// network namespace. Both ends of every connection are at hand. Unread bytes
// are peeked at; those that the receiver has no room for are read and written
// again. Connections come back by connecting.
//
// Connections with one end outside of the tree are obstacles, unless that end is
// closed; but see Resetting. A Set of such Streams needs no Trim, and its Record needs no marks of
// others.
func NewTree(sys *kernel.Sys, log zerolog.Logger) *Streams {
	s := newStreams(sys, log)
	s.local = true
	return s
}

// flow names one direction of a connection.
type flow struct{ local, remote netip.AddrPort }

func (f flow) reverse() flow { return flow{f.remote, f.local} }

// join finds the other end of every connection of a tree, and obstacles where
// there is none.
func (set *Set) join() error {
	ends := map[flow]*end{}
	for _, e := range set.ends {
		if e.connected() {
			ends[flow{e.local, e.remote}] = e
		}
	}
	err := inTurn(set.files, set.ends, func(e *end) (err error) {
		if e.connected() {
			e.peer = ends[flow{e.local, e.remote}.reverse()]
		}
		switch {
		case e.peer == e:
			e.refuse("connected to itself", false)
		case e.peer != nil:
		case e.connected() && (len(e.refused) == 0 || set.streams.resets):
			err = set.joinAlone(e)
		case e.tcp.State == stateSynSent && set.streams.resets:
			err = set.joinConnecting(e)
		}
		return e.named("scan", err)
	})
	if err != nil {
		return err
	}
	return set.inspectQueues()
}

// ResetOnClose makes every connection of the set end without a trace when it is
// closed: the kernel does not keep its addresses (TIME_WAIT).
//
// Expected errors: kernel errors. Source: socket(7), SO_LINGER.
func (set *Set) ResetOnClose() error {
	return each(context.Background(), set.files, set.ends, grainQuick, func(e *end) error {
		if e.tcp.State == stateListen {
			return nil
		}
		return e.named("reset", e.sys.SetSockLinger(e.fd(), true, 0))
	})
}

// joinConnecting finds out whether a connection that is being set up leads to the outside.
func (set *Set) joinConnecting(e *end) error {
	remote, err := e.peerName()
	if err != nil || !remote.IsValid() || set.listenerOf(remote) != nil && !set.streams.Outside(remote.Addr()) {
		return err
	}
	return e.leadsOutside(remote)
}

// joinOutside handles a connection whose other end is not of the tree.
func (set *Set) joinOutside(e *end) error {
	if !set.streams.resets {
		e.refuse(fmt.Sprintf("connection to %s, outside of the process tree", e.remote), false)
		return nil
	}
	if set.listenerOf(e.local) != nil { // the port of a client says nothing
		return e.leadsOutside(netip.AddrPortFrom(e.remote.Addr(), 0))
	}
	return e.leadsOutside(e.remote)
}

// listens reports whether any process of the machine listens at an address.
func (s *Streams) listens(family int, at netip.AddrPort) bool {
	found, err := s.sys.TCPLookup(s.netns, tuple(family, at, netip.AddrPortFrom(at.Addr(), 0)))
	return err == nil && found.State == stateListen
}

// joinAlone finds out what became of the other end of e, which no process of
// the tree has.
func (set *Set) joinAlone(e *end) error {
	found, err := e.sys.TCPLookup(set.streams.netns, tuple(e.tcp.Family, e.remote, e.local))
	gone := errors.Is(err, unix.ENOENT) || err == nil && (found.State == stateListen || found.State == stateTimeWait)
	if err != nil && !gone {
		return err
	}
	here := e.remote.Addr().IsLoopback() || e.remote.Addr() == e.local.Addr()
	ended := finReceived(e.tcp.State) && here
	// A connection that waits to be accepted has not ended its stream; one that has ended it was
	// accepted and closed.
	waiting := set.listenerOf(e.remote) != nil && (gone || !finSent(found.State))
	switch {
	case gone && ended, !gone && found.Ino == 0 && ended && !waiting:
		e.tcp.PeerGone = true
	case gone && here && waiting, found.State == stateSynRecv && (waiting || !set.streams.resets):
		e.refuse("connection is being set up", true)
	case gone, found.Ino != 0:
		return set.joinOutside(e)
	case !waiting && set.streams.resets && set.listenerOf(e.remote) == nil && set.streams.listens(e.tcp.Family, e.remote):
		return set.joinOutside(e) // the server has closed its end, or not accepted it yet
	case !waiting:
		e.refuse("the other end was closed, and its last bytes are on their way", true)
	default:
		e.tcp.Pending = true
	}
	return nil
}

// listenerOf returns the tree's listener that takes connections to addr.
func (set *Set) listenerOf(addr netip.AddrPort) *end {
	var any *end
	for _, e := range set.listeners[addr.Port()] {
		if e.local.Addr() == addr.Addr() {
			return e
		}
		if e.local.Addr().IsUnspecified() {
			any = e
		}
	}
	return any
}
