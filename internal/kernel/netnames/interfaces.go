package netnames

import (
	"net"
	"net/netip"
	"slices"

	"github.com/lampause/lampause/job"
)

// Shown is an address of the present host, with the one that a pod sees in its place.
type Shown struct {
	Link            string
	Actual, Virtual netip.Addr
}

// Show returns the IPv4 addresses that the pod sees on a host with the interfaces present. The address host shows the
// primary one. Any other shows the best match among those of the first host, or is left out.
func (t *Table) Show(host netip.Addr, present []job.Interface) (all []Shown) {
	for _, p := range present {
		if a := p.Prefix.Addr(); a == host {
			all = append(all, Shown{p.Name, a, t.Self})
		} else if own, ok := t.matchInterface(p, all); ok && a.Is4() {
			all = append(all, Shown{p.Name, a, own})
		}
	}
	return all
}

func (t *Table) matchInterface(p job.Interface, taken []Shown) (netip.Addr, bool) {
	left := slices.DeleteFunc(slices.Clone(t.Own), func(o job.Interface) bool {
		a := o.Prefix.Addr()
		return !a.Is4() || a == t.Self || slices.ContainsFunc(taken, func(s Shown) bool { return s.Virtual == a })
	})
	for _, matches := range []func(job.Interface) bool{
		func(o job.Interface) bool { return o == p },
		func(o job.Interface) bool { return o.Prefix.Overlaps(p.Prefix) },
		func(o job.Interface) bool { return o.Name == p.Name },
	} {
		if i := slices.IndexFunc(left, matches); i >= 0 {
			return left[i].Prefix.Addr(), true
		}
	}
	return netip.Addr{}, false
}

// Interfaces returns job.NodeAddresses.Interfaces of this host.
func Interfaces() (all []job.Interface) {
	links, _ := net.Interfaces() // then pods have only their primary addresses
	for _, l := range links {
		if l.Flags&(net.FlagUp|net.FlagLoopback) != net.FlagUp {
			continue
		}
		addresses, _ := l.Addrs() // the link has gone
		for _, a := range addresses {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
				all = append(all, job.Interface{Name: l.Name, Prefix: p})
			}
		}
	}
	return all
}

// FindInterface returns the name of the interface that has an address of this host, or "".
func FindInterface(a netip.Addr) string {
	for _, i := range Interfaces() {
		if i.Prefix.Addr() == a {
			return i.Name
		}
	}
	return ""
}
