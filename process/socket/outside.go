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

// Within returns Streams for a job whose pods have the addresses of a prefix, and may have
// connections to other addresses. The other end of such a connection cannot go back to an epoch. So
// a checkpoint leaves the connection alone, and a recovery resets it: the program sees ECONNRESET,
// as after a network failure, which it can handle. If the other end had ended its stream by the
// epoch, its last bytes and the end of the stream are restored.
func (s *Streams) Within(pods netip.Prefix) *Streams {
	w := *s
	w.job = pods
	return &w
}

// Resetting is Within for the Streams of a tree, whose job is the tree itself.
func (s *Streams) Resetting() *Streams {
	w := *s
	w.resets = true
	return &w
}

// Outside reports whether an address is outside of the job: for pods, whose network and way out are both
// IPv4, one that is not theirs; for a tree, that of another machine. It returns false for Streams that
// come neither from Within nor from Resetting, including nil.
func (s *Streams) Outside(a netip.Addr) bool {
	if a = a.Unmap(); s != nil && (s.resets || s.promoted.onHost() != nil) {
		here, err := s.sys.HasAddress(a)
		return err == nil && !here
	}
	return s != nil && s.job.IsValid() && a.Is4() && !a.IsLoopback() && !s.job.Contains(a)
}

// part finds out whether a connection of a pod leads to the outside. For trees, see Set.join.
func (s *Streams) part(e *end) error {
	hosted := s.promoted.onHost() != nil && (e.connected() || e.tcp.State == stateSynSent) // all others are promoted
	if !s.job.IsValid() && !hosted || e.promoted != nil {
		return nil
	}
	remote, err := e.peerName()
	if err != nil || !hosted && !s.Outside(remote.Addr()) {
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

// Leaving reports whether bytes that processes sent before they ended are still in flight to the
// outside. It checks the connections of the whole pod.
//
// Expected errors: those of kernel.Sys.TCPPeers.
func (s *Streams) Leaving() (bool, error) {
	if s.promoted.onHost() != nil { // the host delivers them
		return false, nil
	}
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		all, err := s.sys.TCPPeers(s.netns, family, stateFinWait1, stateFinWait2, stateClosing, stateLastAck)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(all, func(p kernel.TCPPeer) bool { return s.Outside(p.Remote.Addr()) }) {
			return true, nil
		}
	}
	return false, nil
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

// resetOutside ends a live connection to the outside so that the other end notices.
func (e *end) resetOutside() error {
	if !e.outside.IsValid() {
		return nil
	}
	return e.sys.Disconnect(e.fd())
}

// breakOff resets a connection that had been reset at the epoch, or that the recovery must reset.
// The kernel then drops the unread bytes, and sets ECONNRESET for the program. If a connection
// between ranks has unread bytes, they take priority over the error.
func (k *socket) breakOff() error {
	if !k.over() || !k.want.Reset || len(k.want.Recv) > 0 {
		return nil
	}
	return k.sys.Disconnect(k.fd())
}

// ResetWarning tells the user of a connection to a server outside of the job.
func ResetWarning(server string) string {
	return "the connection with " + server + " leads outside of the job: after a restart or rollback the program finds it reset, and what it has sent is not taken back"
}
