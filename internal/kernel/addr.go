package kernel

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// AddrPort returns the internet address of sa.
//
// Expected errors: one that names the type of another kind of address.
func AddrPort(sa unix.Sockaddr) (netip.AddrPort, error) {
	switch a := sa.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port)), nil //nolint:gosec // a port
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port)), nil //nolint:gosec // a port
	}
	return netip.AddrPort{}, fmt.Errorf("address of kind %T", sa)
}

// AddrOf is AddrPort for the results of SockName or PeerName.
func AddrOf(sa unix.Sockaddr, err error) (netip.AddrPort, error) {
	if err != nil {
		return netip.AddrPort{}, err
	}
	return AddrPort(sa)
}

// Sockaddr is the reverse of AddrPort, for a socket of a family.
func Sockaddr(family int, a netip.AddrPort) unix.Sockaddr {
	if family == unix.AF_INET6 {
		return &unix.SockaddrInet6{Port: int(a.Port()), Addr: a.Addr().As16()}
	}
	return &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}
}

// AnyAddress returns the wildcard address of a family, with a port.
func AnyAddress(family int, port uint16) netip.AddrPort {
	if family == unix.AF_INET6 {
		return netip.AddrPortFrom(netip.IPv6Unspecified(), port)
	}
	return netip.AddrPortFrom(netip.IPv4Unspecified(), port)
}

// HasAddress reports whether this machine has an address: packets to it then have it
// as their source. That a socket can be bound to the address proves nothing: with
// ip_nonlocal_bind it can be bound to any.
func (s *Sys) HasAddress(a netip.Addr) (_ bool, err error) {
	if a.IsLoopback() || a.IsUnspecified() {
		return true, nil
	}
	if a.Is6() && a.IsLinkLocalUnicast() {
		return false, nil // connect(2) refuses it without its interface
	}
	family := unix.AF_INET
	if a.Is6() {
		family = unix.AF_INET6
	}
	fd, err := s.NewSocket(family, unix.SOCK_DGRAM)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, s.Close(fd)) }()
	err = s.Connect(fd, Sockaddr(family, netip.AddrPortFrom(a, 9))) // sends nothing
	if errors.Is(err, unix.ENETUNREACH) || errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.EADDRNOTAVAIL) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	from, err := AddrOf(s.SockName(fd))
	return from.Addr() == a, err
}
