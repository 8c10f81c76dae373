// Package netnames lets a pod keep the names of its sockets on any host. [Table] says which pod an address stands for.
// [Claims] keeps the ports and abstract names of pods apart that share the network of a host.
package netnames

import (
	"net/netip"
	"slices"

	"github.com/lampause/lampause/job"
)

// Table maps the addresses of a job's first hosts to its pods, as one pod sees them. A pod is known by its primary
// address, job.PodAddress.IP. A Table never changes.
type Table struct {
	Self netip.Addr
	Own  []job.Interface           // of this pod's first host
	Pods map[netip.Addr]netip.Addr // see PodOf
}

// NewTable returns the table of the pod self. hosts is job.Spec.FirstHosts, which jobs of earlier releases lack.
//
// An address of the pod's own first host stands for the pod itself. One that different other hosts have, such as that
// of docker0, stands for no pod. Of several pods that began on one host, the first has its addresses.
func NewTable(self job.PodAddress, book []job.PodAddress, hosts []job.NodeAddresses) Table {
	interfaces := func(p job.PodAddress) []job.Interface {
		if int(p.Pod) < len(hosts) {
			return hosts[p.Pod].Interfaces
		}
		return nil
	}
	t := Table{Self: self.IP, Own: interfaces(self), Pods: map[netip.Addr]netip.Addr{}}
	first := map[netip.Addr]job.PodAddress{}
	for _, p := range book {
		for _, i := range interfaces(p) {
			a := i.Prefix.Addr()
			if other, seen := first[a]; !seen {
				first[a], t.Pods[a] = p, p.IP
			} else if !slices.Equal(interfaces(other), interfaces(p)) {
				delete(t.Pods, a)
			}
		}
	}
	for _, i := range t.Own {
		t.Pods[i.Prefix.Addr()] = self.IP
	}
	for _, p := range book {
		t.Pods[p.IP] = p.IP
	}
	return t
}

// PodOf returns the primary address of the pod for which an address stands. Any other address is returned as it is.
func (t *Table) PodOf(a netip.Addr) netip.Addr {
	if pod, ok := t.Pods[a]; ok {
		return pod
	}
	return a
}

// Has reports whether an address stands for a pod.
func (t *Table) Has(a netip.Addr) bool { return t.Pods[a].IsValid() }

// Source returns the address from which the pod's first host would reach another: its own in that subnet, or else one
// of that family. Primary addresses reach each other.
func (t *Table) Source(to netip.Addr) netip.Addr {
	switch t.Pods[to] {
	case t.Self:
		return to
	case to:
		return t.Self
	}
	from := t.Self
	for _, i := range t.Own {
		if a := i.Prefix.Addr(); i.Prefix.Contains(to) {
			return a
		} else if to.Is6() && a.Is6() && from.Is4() {
			from = a
		}
	}
	return from
}

// IsBroadcast reports whether an address is that of all hosts, or of all in a subnet of the pod's first host. A job that
// began in network namespaces, up to release 0.5, had a /16 instead.
func (t *Table) IsBroadcast(a netip.Addr) bool {
	isLast := func(i job.Interface) bool {
		return i.Prefix.Bits() < 31 && i.Prefix.Contains(a) && !i.Prefix.Contains(a.Next())
	}
	ownSubnet := !slices.ContainsFunc(t.Own, func(i job.Interface) bool { return i.Prefix.Addr() == t.Self })
	return a.Is4() && (!a.Next().IsValid() || slices.ContainsFunc(t.Own, isLast) || ownSubnet && isLast(job.Interface{Prefix: netip.PrefixFrom(t.Self, 16)}))
}
