package socket

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// Resetting returns Streams for a tree that may have connections to other processes, as every pod may. The other end of
// such a connection cannot go back to an epoch. So a checkpoint leaves the connection alone, and a recovery resets it: the
// program sees ECONNRESET, as after a network failure. If the other end had ended its stream by the epoch, its last bytes
// and the end of the stream are restored.
func (s *Streams) Resetting() *Streams {
	w := *s
	w.resets = true
	return &w
}

// Outside reports whether an address is that of another machine. It returns false for nil, and for a tree without Resetting.
func (s *Streams) Outside(a netip.Addr) bool {
	if s == nil || s.local && !s.resets {
		return false
	}
	here, err := s.sys.HasAddress(a.Unmap())
	return err == nil && !here
}

// part finds out whether a connection of a pod leads to the outside. For trees, see Set.join.
func (s *Streams) part(e *end) error {
	if s.local || e.conn != nil || !e.connected() && e.tcp.State != stateSynSent {
		return nil
	}
	remote, err := e.peerName()
	if err != nil {
		return err
	}
	return e.leadsOutside(remote)
}

// peerName returns the address of the other end, also while the connection is being set up and after a
// reset, when getpeername(2) fails. It is invalid if there is none. Source: net/core/sock.c, SO_PEERNAME.
func (e *end) peerName() (netip.AddrPort, error) {
	if e.tcp.State != stateSynSent && !e.tcp.Reset {
		return e.remote, nil
	}
	size, at, length := unix.SizeofSockaddrInet4, 4, 4
	if e.tcp.Family == unix.AF_INET6 {
		size, at, length = unix.SizeofSockaddrInet6, 8, 16
	}
	sa, err := e.sys.SockBytes(e.fd(), unix.SOL_SOCKET, unix.SO_PEERNAME, size)
	if errors.Is(err, unix.ENOTCONN) {
		return netip.AddrPort{}, nil
	}
	if err != nil || len(sa) < at+length {
		return netip.AddrPort{}, cmp.Or[error](err, io.ErrUnexpectedEOF)
	}
	ip, _ := netip.AddrFromSlice(sa[at : at+length])
	return netip.AddrPortFrom(ip.Unmap(), binary.BigEndian.Uint16(sa[2:])), nil
}

// leadsOutside makes all later steps treat a connection as ended, or as never connected if it is still
// being set up: a server that does not answer is no obstacle.
func (e *end) leadsOutside(remote netip.AddrPort) error {
	if e.refused, e.external = nil, true; e.tcp.State == stateSynSent { // nothing of it has to come back
		e.local = kernel.AnyAddress(e.tcp.Family, 0)
		e.tcp.Local, e.tcp.State = e.local.String(), stateClose
		return nil
	}
	ready, err := e.sys.Poll(e.fd(), unix.POLLRDHUP, 0)
	if err != nil {
		return err
	}
	e.tcp.Reset = ready&unix.POLLRDHUP == 0 || ready&unix.POLLERR != 0
	e.outside, e.remote, e.over = remote, netip.AddrPort{}, true
	e.tcp.Remote, e.tcp.State = "", stateClose
	return nil
}

// outside lists the connections to the outside that a recovery resets, in order.
func (set *Set) outside() []job.Outside {
	var out []job.Outside
	for _, e := range set.ends {
		if e.outside.IsValid() && e.tcp.Reset {
			out = append(out, job.Outside{Rank: e.rank, To: e.outside})
		}
	}
	slices.SortFunc(out, func(a, b job.Outside) int {
		return cmp.Or(cmp.Compare(a.Rank, b.Rank), a.To.Compare(b.To))
	})
	return slices.Compact(out)
}

// KeepOutside takes the connections to the outside out of the set, and returns rec without them, so that
// Restore leaves them as they are. It is for processes that have been frozen since rec was taken.
func (set *Set) KeepOutside(rec *Record) *Record {
	kept := map[uint64]bool{}
	set.ends = slices.DeleteFunc(set.ends, func(e *end) bool {
		kept[e.tcp.Cookie] = e.external
		return e.external
	})
	rest := *rec
	rest.Ends = slices.DeleteFunc(slices.Clone(rec.Ends), func(e End) bool { return kept[e.TCP.Cookie] })
	return &rest
}

// ResetWarning tells the user of a connection to a server outside of the job.
func ResetWarning(server string) string {
	return "the connection with " + server + " leads outside of the job: after a restart or rollback the program finds it reset, and what it has sent is not taken back"
}
