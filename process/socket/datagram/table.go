package datagram

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// socket is a relayed socket of a process.
type socket struct {
	local, remote netip.AddrPort // virtual; remote is that of the last connect(2)
	real          uint16
	reach         scope // of its last datagram for a group
	watch         int   // an epoll instance with the socket, which unlike a duplicate does not keep it open

	v6only, reuseAddr, reusePort bool // when it was bound
}

func (s *socket) isOpen() bool {
	if n, _ := unix.EpollWait(s.watch, make([]unix.EpollEvent, 1), 0); n == 1 { // it is nearly always writable
		return true
	}
	info, err := procfs.ReadFDInfo(procfs.Self, s.watch)
	return err != nil || len(info.Epoll) > 0
}

// accepts reports whether the socket's address covers another.
func (s *socket) accepts(a netip.Addr) bool {
	own := s.local.Addr()
	return own == a || own.IsUnspecified() && (own.Is4() == a.Is4() || own.Is6() && !s.v6only)
}

// table has the relayed sockets by their ports, and follows the kernel's rules for them. Source: net/ipv4/udp.c.
type table struct {
	byReal    map[uint16]*socket
	byVirtual map[uint16][]*socket // the oldest first; a key stays when its sockets are gone
	swept     int                  // the size of byReal after the last sweep
}

func (t *table) add(s *socket) {
	if old := t.byReal[s.real]; old != nil {
		t.remove(old)
	}
	t.byReal[s.real], t.byVirtual[s.local.Port()] = s, append(t.byVirtual[s.local.Port()], s)
}

func (t *table) remove(s *socket) {
	_ = unix.Close(s.watch) // it has no data
	delete(t.byReal, s.real)
	t.byVirtual[s.local.Port()] = slices.DeleteFunc(t.byVirtual[s.local.Port()], func(o *socket) bool { return o == s })
}

func (t *table) findClosed() (closed []*socket) {
	for _, s := range t.byReal {
		if !s.isOpen() {
			closed = append(closed, s)
		}
	}
	return closed
}

// conflicts reports whether another socket keeps s from its address.
func (t *table) conflicts(s *socket) bool {
	return slices.ContainsFunc(t.byVirtual[s.local.Port()], func(o *socket) bool {
		shared := s.reuseAddr && o.reuseAddr || s.reusePort && o.reusePort
		return !shared && (s.accepts(o.local.Addr()) || o.accepts(s.local.Addr())) && o.isOpen()
	})
}

// findReceiver returns the socket that matches a datagram best, or nil. A socket that was connected to another peer comes
// last: it may have been disconnected, and otherwise the kernel drops the datagram.
func (t *table) findReceiver(d Datagram) *socket {
	var best []*socket
	most := 0
	for _, s := range t.byVirtual[d.To.Port()] {
		score := 0
		if s.remote == d.From {
			score = 4
		} else if !s.remote.IsValid() {
			score = 2
		}
		if s.local == d.To {
			score++
		}
		if score < most || !s.accepts(d.To.Addr()) || !s.isOpen() {
			continue
		}
		if score > most || !s.reusePort {
			best = best[:0]
		}
		best, most = append(best, s), score
	}
	if len(best) == 0 {
		return nil
	}
	return best[int(d.From.Port())%len(best)]
}
