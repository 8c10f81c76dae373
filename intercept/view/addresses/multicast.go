package addresses

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
)

// findInterfaceOffset returns where the value of a setsockopt(2) call names an interface for multicasts by its address.
// Source: ip(7).
func findInterfaceOffset(c *intercept.Call) (offset int, names bool) {
	const longest = 12 // struct ip_mreqn
	if c.NR != unix.SYS_SETSOCKOPT || c.Int(1) != unix.IPPROTO_IP || c.Int(4) > longest {
		return 0, false
	}
	switch c.Int(2) {
	case unix.IP_ADD_MEMBERSHIP, unix.IP_DROP_MEMBERSHIP, unix.IP_ADD_SOURCE_MEMBERSHIP, unix.IP_DROP_SOURCE_MEMBERSHIP:
		return 4, c.Int(4) >= 8
	case unix.IP_MULTICAST_IF:
		return min(c.Int(4)/8, 1) * 4, c.Int(4) >= 4 // a struct ip_mreq, or the address alone
	}
	return 0, false
}

// multicastCall is a call that may name one of the pod's addresses in this way.
type multicastCall struct{ *socketCall }

func (c multicastCall) decode() func() {
	offset, names := findInterfaceOffset(c.Call)
	if !names {
		return nil
	}
	value := make([]byte, c.Int(4))
	if c.Read(c.Args[3], value) != nil {
		return nil
	}
	named := netip.AddrFrom4([4]byte(value[offset:]))
	if c.network.PodOf(named) != c.network.Self {
		return nil
	}
	return c.withPlace(func(p *place, c *socketCall) {
		for _, s := range p.shown {
			if s.Virtual == named {
				copy(value[offset:], s.Actual.AsSlice())
			}
		}
		err := c.fetchSocket()
		if err == nil {
			err = unix.SetsockoptString(c.socket, unix.IPPROTO_IP, c.Int(2), string(value))
		}
		c.finish(0, err)
	})
}
