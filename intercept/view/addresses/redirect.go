// Package addresses lets a job keep its network addresses on any node. [Redirect] replaces those of a node that the job has
// left. [Network] gives a pod addresses of its own without a network namespace.
package addresses

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
)

// Redirect is a handler that returns the address that bind(2) or connect(2) takes in the place of at.
type Redirect func(at netip.AddrPort, connects bool) netip.AddrPort

// Rules implements intercept.Handler.
func (Redirect) Rules() []intercept.Rule {
	return []intercept.Rule{intercept.On(unix.SYS_BIND), intercept.On(unix.SYS_CONNECT)}
}

// Handle takes the calls whose address is replaced.
func (replace Redirect) Handle(c *intercept.Call) bool {
	if c.NR != unix.SYS_CONNECT && c.NR != unix.SYS_BIND {
		return false
	}
	if !c.EnsureProgress() {
		return true
	}
	if family, named := namedAddress(c); named.IsValid() {
		if to := replace(named, c.NR == unix.SYS_CONNECT); to != named {
			c.Redirect(family, to)
			return true
		}
	}
	return false
}

// namedAddress returns the internet address in the arguments of a call, if there is one. Source: ip(7), ipv6(7).
func namedAddress(c *intercept.Call) (family int, at netip.AddrPort) {
	var raw [24]byte
	n := min(c.Int(2), len(raw))
	if n < unix.SizeofSockaddrInet4 || c.Read(c.Args[1], raw[:n]) != nil {
		return 0, at
	}
	return parseAddress(raw[:n])
}

// parseAddress returns the family of a socket address of at least two bytes, and the address if it is of the internet.
func parseAddress(raw []byte) (family int, at netip.AddrPort) {
	var addr netip.Addr
	switch family = int(binary.NativeEndian.Uint16(raw)); {
	case family == unix.AF_INET && len(raw) >= unix.SizeofSockaddrInet4:
		addr = netip.AddrFrom4([4]byte(raw[4:]))
	case family == unix.AF_INET6 && len(raw) >= 24:
		addr = netip.AddrFrom16([16]byte(raw[8:])).Unmap()
	default:
		return family, at
	}
	return family, netip.AddrPortFrom(addr, binary.BigEndian.Uint16(raw[2:]))
}
