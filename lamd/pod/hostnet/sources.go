package hostnet

import (
	"net"
	"net/netip"
	"sync"
)

// sources knows from which addresses the hosts reach each other. A client that has bound a port on the wildcard address
// leaves from the address that the routes choose, which may not be the one in the book. Safe for concurrent use.
type sources struct {
	own   sync.Map // by the address of another host
	hosts sync.Map // the addresses in the book, by those of routes
}

// route is the source address of a host's route to another. It is zero if that is the address in the book.
type route struct{ Host, Source netip.Addr }

// findRoute asks the kernel once for each other host.
func (s *sources) findRoute(host, other netip.Addr) (r route) {
	if known, ok := s.own.Load(other); ok {
		return known.(route) //nolint:forcetypeassert // the map has nothing else
	}
	probe, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(other, firstUnprivileged))) // it sends nothing
	if err != nil {
		return r
	}
	defer probe.Close() //nolint:errcheck // nothing was written
	if from, err := netip.ParseAddrPort(probe.LocalAddr().String()); err == nil && from.Addr() != host {
		r = route{host, from.Addr()}
	}
	s.own.Store(other, r)
	return r
}

// noteRoute records what a pod has told before it connects.
func (s *sources) noteRoute(r route) {
	if r.Source.IsValid() {
		s.hosts.Store(r.Source, r.Host)
	}
}

// findHost returns the host that has told of a route with a source address, or else that address.
func (s *sources) findHost(source netip.Addr) netip.Addr {
	if host, ok := s.hosts.Load(source); ok {
		return host.(netip.Addr) //nolint:forcetypeassert // the map has nothing else
	}
	return source
}
