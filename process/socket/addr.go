package socket

import (
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// parseAddr parses ip:port of an image and checks that a socket of the family
// can have it.
func parseAddr(family int, text string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(text)
	if err != nil {
		return a, err
	}
	a = netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
	if family != unix.AF_INET && family != unix.AF_INET6 {
		return a, fmt.Errorf("address family %d", family)
	}
	if family == unix.AF_INET && !a.Addr().Is4() {
		return a, fmt.Errorf("address %q on an IPv4 socket", text)
	}
	return a, nil
}

// tuple is the kernel's form of a connection's addresses, for TCPDestroy.
func tuple(family int, local, remote netip.AddrPort) kernel.TCPTuple {
	t := kernel.TCPTuple{Family: family, LocalPort: local.Port(), RemotePort: remote.Port()}
	if family == unix.AF_INET6 && !local.Addr().Is4() {
		t.Local, t.Remote = local.Addr().As16(), remote.Addr().As16()
		return t
	}
	t.Family = unix.AF_INET
	l, r := local.Addr().As4(), remote.Addr().As4()
	copy(t.Local[:], l[:])
	copy(t.Remote[:], r[:])
	return t
}
