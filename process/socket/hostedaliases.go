package socket

import (
	"net/netip"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// A pod has all addresses of its first host. Marks and records know a connection by the primary addresses of its pods; the
// addresses that the programs have used are its aliases.

// UseNames sets the addresses of the job, before any socket is entered.
func (t *portTable) UseNames(names netnames.Table) { t.names = names }

// AbstractNames returns those of the pod's unix sockets.
func (t *portTable) AbstractNames() *netnames.Abstract { return t.abstract }

// AbstractNames returns nil for a tree. s may be nil.
func (s *Streams) AbstractNames() *netnames.Abstract {
	if s == nil || s.hosted == nil {
		return nil
	}
	return s.hosted.abstract
}

// source returns the virtual address of a client that has the real address local, and connects to a virtual one.
func (h *Hosted) source(cookie uint64, local, to netip.AddrPort) netip.AddrPort {
	from := h.virtual(cookie, local)
	if p := h.ports[cookie]; (p == nil || p.address.IsUnspecified()) && h.names.Has(to.Addr()) {
		from = netip.AddrPortFrom(h.names.Source(to.Addr()), from.Port())
	}
	for h.flows[flow{h.primary(from), h.primary(to)}] { // a restored connection has kept that port
		from = nextPort(from)
	}
	return from
}

func (t *portTable) primary(at netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(t.names.PodOf(at.Addr()), at.Port())
}

// nameEnd returns the record of a connection's virtual addresses, and the primary ones for them.
func (t *portTable) nameEnd(virtual flow) (image.TCPEnd, flow) {
	f := flow{t.primary(virtual.local), t.primary(virtual.remote)}
	e := image.TCPEnd{Local: f.local.String(), Remote: f.remote.String()}
	if f.local != virtual.local {
		e.LocalAlias = virtual.local.Addr().String()
	}
	if f.remote != virtual.remote {
		e.RemoteAlias = virtual.remote.Addr().String()
	}
	return e, f
}

// withAlias is the reverse of nameEnd for one address.
func withAlias(at netip.AddrPort, alias string) netip.AddrPort {
	if a, err := netip.ParseAddr(alias); err == nil {
		return netip.AddrPortFrom(a, at.Port())
	}
	return at
}
