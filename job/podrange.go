package job

import (
	"cmp"
	"fmt"
	"net/netip"
)

// PodRange is the IPv4 network, as in "172.20.0.0/14", of which each job gets a /16 for its pods. Ranks cannot
// reach a server that has an address in their job's /16. Empty means DefaultPodRange.
type PodRange string

// DefaultPodRange is the range of clusters that name none.
const DefaultPodRange = "10.128.0.0/10"

// jobBits is the prefix length of one job's network.
const jobBits = 16

// Prefix returns the range. It is valid if Validate accepts r.
func (r PodRange) Prefix() netip.Prefix {
	p, _ := netip.ParsePrefix(string(cmp.Or(r, DefaultPodRange))) // the zero value is not valid
	return p.Masked()
}

// Validate checks that pods can have the addresses of r.
//
// Expected errors: one that says which ranges are possible.
func (r PodRange) Validate() error {
	p := r.Prefix()
	if a := p.Addr(); !a.Is4() || !a.IsGlobalUnicast() || a.As4()[0] == 0 || p.Bits() < 8 || p.Bits() > jobBits {
		return fmt.Errorf("pod range %q: want an IPv4 unicast network from /8 to /16 that the site does not use, such as 172.20.0.0/14", r)
	}
	return nil
}

// Addr returns the address of a pod. Jobs take the networks of r in turn.
//
// Precondition: r is valid.
func (r PodRange) Addr(id ID, pod PodIndex) netip.Addr {
	p := r.Prefix()
	first, networks := p.Addr().As4(), ID(1)<<(jobBits-p.Bits())
	return netip.AddrFrom4([4]byte{first[0], first[1] + byte(id%networks), byte(pod / 250), byte(pod%250 + 1)})
}
