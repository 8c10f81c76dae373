package stream

import (
	"cmp"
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

// Outside reports whether an address is outside of the job. The job's network and its way out are
// both IPv4. It returns false for Streams that do not come from Within, including nil.
func (s *Streams) Outside(a netip.Addr) bool {
	a = a.Unmap()
	return s != nil && s.job.IsValid() && a.Is4() && !a.IsLoopback() && !s.job.Contains(a)
}

// part makes all later steps treat a connection to the outside as ended, or as never connected if it
// is still being set up: a server that does not answer is no obstacle.
func (s *Streams) part(e *end) error {
	if e.tcp.State == stateSynSent && s.job.IsValid() {
		all, err := e.sys.TCPPeers(s.netns, e.tcp.Family, stateSynSent)
		for _, p := range all {
			if p.Cookie == e.tcp.Cookie && s.Outside(p.Remote.Addr()) {
				e.tcp.State, e.refused = stateClose, nil
			}
		}
		return err
	}
	if !e.connected() || !s.Outside(e.remote.Addr()) {
		return nil
	}
	ready, err := e.sys.Poll(e.fd, unix.POLLRDHUP, 0)
	if err != nil {
		return err
	}
	e.tcp.Reset = ready&unix.POLLRDHUP == 0
	e.outside, e.remote, e.over = e.remote, netip.AddrPort{}, true
	e.tcp.Remote, e.tcp.State, e.refused = "", stateClose, nil // nothing of it has to come back
	return nil
}

// Leaving reports whether bytes that processes sent before they ended are still in flight to the
// outside. It checks the connections of the whole pod.
//
// Expected errors: those of kernel.Sys.TCPPeers.
func (s *Streams) Leaving() (bool, error) {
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

// resetOutside ends a live connection to the outside so that the other end notices.
func (e *end) resetOutside() error {
	if !e.outside.IsValid() {
		return nil
	}
	return e.sys.Disconnect(e.fd)
}

// breakOff resets a connection that had been reset at the epoch, or that the recovery must reset.
// The kernel then drops the unread bytes, and sets ECONNRESET for the program. If a connection
// between ranks has unread bytes, they take priority over the error.
func (k *socket) breakOff() error {
	if !k.over() || !k.want.Reset || len(k.want.Recv) > 0 {
		return nil
	}
	return k.sys.Disconnect(k.fd)
}

// ResetWarning tells the user of a connection to a server outside of the job.
func ResetWarning(server string) string {
	return "the connection with " + server + " leads outside of the job: after a restart or rollback the program finds it reset, and what it has sent is not taken back"
}
