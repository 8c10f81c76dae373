package socket

import (
	"fmt"
	"net/netip"
	"slices"
)

// relocate gives sockets whose address this machine does not have another one,
// which only this machine can reach: the processes of the tree still reach each
// other.
func (r *Restored) relocate() error {
	moved := map[netip.Addr]netip.Addr{}
	for _, k := range r.sockets {
		old := k.local.Addr()
		if _, known := moved[old]; known {
			continue
		}
		moved[old] = old
		here, err := r.streams.sys.HasAddress(old)
		if err != nil {
			return k.named("look for the address of", err)
		}
		if !here {
			moved[old] = Substitute(old)
		}
		if !here && slices.ContainsFunc(r.sockets, func(k *socket) bool { return k.local.Addr() == old && !k.over() }) {
			r.Notes = append(r.Notes, fmt.Sprintf("address %v is not one of this machine: sockets that had it have %v, where only this machine reaches them", old, moved[old]))
		}
	}
	for _, k := range r.sockets {
		k.local = netip.AddrPortFrom(moved[k.local.Addr()], k.local.Port())
		if to, ok := moved[k.remote.Addr()]; ok { // the other end is in the tree
			k.remote = netip.AddrPortFrom(to, k.remote.Port())
		}
	}
	return nil
}

// Substitute returns the loopback address that replaces a. Different IPv4 addresses
// mostly get different ones, so that equal ports do not collide.
func Substitute(a netip.Addr) netip.Addr {
	if !a.Is4() {
		return netip.IPv6Loopback()
	}
	b := a.As4()
	b[0] = 127
	return netip.AddrFrom4(b)
}
