package hosts

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// network is a candidate network over which all hosts may reach each other.
type network struct {
	name  string       // for display
	addrs []netip.Addr // one of each host, in their order
	mbits int          // of the slowest link, 0: not known
}

// networks lists the candidate networks, the best first. First come those to which every
// host has a link, the fastest first, because a host name often resolves to the management
// network. Then come the addresses that the names resolve to, which routers may connect;
// named has these, where known. An address that two hosts share, as on Docker's bridges, is
// used for neither.
func networks(hosts []Facts, named []netip.Addr, only netip.Prefix) []network {
	owners := map[netip.Addr]int{}
	for _, h := range hosts {
		for _, l := range h.Links {
			owners[l.Prefix.Addr()]++
		}
	}
	usable := func(a netip.Addr) bool {
		return a.Is4() && !a.IsLoopback() && !a.IsLinkLocalUnicast() && owners[a] == 1 && (!only.IsValid() || only.Contains(a))
	}
	shared := map[netip.Prefix]*network{}
	for i, h := range hosts {
		for _, l := range h.Links {
			p := l.Prefix.Masked()
			n := shared[p]
			if !usable(l.Prefix.Addr()) || i > 0 && (n == nil || len(n.addrs) < i) {
				continue
			}
			if n == nil {
				n = &network{name: p.String(), mbits: l.Mbits}
				shared[p] = n
			}
			if len(n.addrs) == i { // else it has a second link there
				n.addrs = append(n.addrs, l.Prefix.Addr())
				n.mbits = min(n.mbits, l.Mbits)
			}
		}
	}
	var out []network
	for _, n := range shared {
		if len(n.addrs) == len(hosts) {
			out = append(out, *n)
		}
	}
	leads := func(n network) int {
		if slices.Equal(n.addrs, named) {
			return 0
		}
		return 1
	}
	slices.SortFunc(out, func(a, b network) int {
		return cmp.Or(cmp.Compare(b.mbits, a.mbits), cmp.Compare(leads(a), leads(b)), cmp.Compare(a.name, b.name))
	})
	if len(named) == len(hosts) && !slices.ContainsFunc(named, func(a netip.Addr) bool { return !usable(a) }) &&
		!slices.ContainsFunc(out, func(n network) bool { return leads(n) == 0 }) {
		out = append(out, network{name: "the addresses of their names", addrs: named})
	}
	return out
}

// describe returns a line for the user.
func (n network) describe() string {
	if n.mbits > 0 {
		return fmt.Sprintf("%s, %d Mbit/s", n.name, n.mbits)
	}
	return n.name
}
