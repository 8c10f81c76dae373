package datagram

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// firstUnprivileged is the lowest port that users may bind.
const firstUnprivileged = 1024

// ErrDevice refuses a socket that the Relay could not reach. It wraps EOPNOTSUPP.
var ErrDevice = fmt.Errorf("a UDP socket with SO_BINDTODEVICE cannot be used in a cluster; bind it to the node's address instead: %w", unix.EOPNOTSUPP)

// Bind is bind(2).
func (r *Relay) Bind(fd int, at netip.AddrPort) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if local, err := kernel.AddrOf(r.sys.SockName(fd)); err != nil || local.Port() != 0 {
		return cmp.Or[error](err, unix.EINVAL)
	}
	probe := at
	if r.isOwn(at.Addr()) || r.names.IsBroadcast(at.Addr()) {
		probe = kernel.AnyAddress(unix.AF_INET, at.Port())
	} else if r.names.Has(at.Addr()) {
		return unix.EADDRNOTAVAIL
	}
	if at.Port() >= firstUnprivileged { // not even for a moment is the host's port taken
		probe = netip.AddrPortFrom(probe.Addr(), 0)
	}
	if _, err := r.try(r.sys.Bind, probe); err != nil && !errors.Is(err, unix.EADDRINUSE) {
		return err
	}
	s := r.newSocket(fd, at)
	if r.sockets.conflicts(s) {
		return unix.EADDRINUSE
	}
	return r.adopt(fd, s)
}

// try binds or connects a temporary socket, and returns its address.
func (r *Relay) try(call func(int, unix.Sockaddr) error, at netip.AddrPort) (netip.AddrPort, error) {
	family := unix.AF_INET6
	if at.Addr().Is4() {
		family = unix.AF_INET
	}
	fd, err := r.sys.NewSocket(family, unix.SOCK_DGRAM)
	if err != nil {
		return at, err
	}
	defer func() { _ = r.sys.Close(fd) }() // it has sent nothing
	if err := call(fd, kernel.Sockaddr(family, at)); err != nil {
		return at, err
	}
	return kernel.AddrOf(r.sys.SockName(fd))
}

// isSet returns false for an option that the socket does not have.
func (r *Relay) isSet(fd, level, option int) bool {
	value, err := r.sys.SockInt(fd, level, option)
	return err == nil && value != 0
}

// newSocket describes a socket that is to have an address. The pod's own stands for those of its present host.
func (r *Relay) newSocket(fd int, at netip.AddrPort) *socket {
	if a := at.Addr(); a.IsGlobalUnicast() && !r.isOwn(a) && a.Is4() && !r.names.IsBroadcast(a) {
		at = netip.AddrPortFrom(r.names.Self, at.Port())
	} else if a.IsGlobalUnicast() && !r.isOwn(a) && a.Is6() {
		at = kernel.AnyAddress(unix.AF_INET6, at.Port())
	}
	return &socket{
		local: at, v6only: r.isSet(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY),
		reuseAddr: r.isSet(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR), reusePort: r.isSet(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT),
	}
}

// adopt makes a socket without a port a relayed one. A filter of the program's own stays in the place of the Relay's.
func (r *Relay) adopt(fd int, s *socket) error {
	if device, err := r.sys.SockString(fd, unix.SOL_SOCKET, unix.SO_BINDTODEVICE); err != nil || device != "" && device != "lo" {
		return cmp.Or(err, ErrDevice)
	}
	err := r.open()
	if own, unreadable := r.sys.SockFilter(fd); err == nil && unreadable == nil && len(own) == 0 {
		err = r.sys.SetSockFilter(fd, r.filter())
	}
	if err == nil && s.v6only {
		err = r.sys.SetSockInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 0)
	}
	if err != nil {
		return err
	}
	if len(r.sockets.byReal) > 2*r.sockets.swept+16 {
		r.sweep()
	}
	if s.watch, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return err
	}
	if err = unix.EpollCtl(s.watch, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLOUT}); err == nil {
		err = r.bindFree(fd, s)
	}
	if err != nil {
		return errors.Join(err, unix.Close(s.watch))
	}
	r.forward() // the last datagrams of a socket that had the real port
	r.sockets.add(s)
	return nil
}

// bindFree gives a socket its real port, and a virtual one if it has none. A port that the kernel chose for the socket itself
// could be shared through SO_REUSEADDR, and would be lost at a disconnect.
func (r *Relay) bindFree(fd int, s *socket) error {
	for range 64 {
		free, err := r.try(r.sys.Bind, kernel.AnyAddress(unix.AF_INET, 0))
		if err != nil {
			return err
		}
		if s.real = free.Port(); s.local.Port() == 0 && len(r.sockets.byVirtual[s.real]) > 0 {
			continue
		}
		if err = r.callWith(r.sys.Bind, fd, netip.AddrPortFrom(boundAddr(), s.real)); !errors.Is(err, unix.EADDRINUSE) {
			s.local = netip.AddrPortFrom(s.local.Addr(), cmp.Or(s.local.Port(), s.real))
			return err
		}
	}
	return unix.EADDRINUSE
}

func (r *Relay) callWith(call func(int, unix.Sockaddr) error, fd int, at netip.AddrPort) error {
	family, err := r.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return err
	}
	return call(fd, kernel.Sockaddr(family, at))
}

// find returns nil for a socket that is not relayed.
func (r *Relay) find(fd int) *socket {
	if local, err := kernel.AddrOf(r.sys.SockName(fd)); err == nil && local.Addr() == boundAddr() {
		return r.sockets.byReal[local.Port()]
	}
	return nil
}

// findOrAdopt keeps the port and peer that the kernel may have given a socket as its virtual ones.
func (r *Relay) findOrAdopt(fd int) (*socket, error) {
	if s := r.find(fd); s != nil {
		return s, nil
	}
	local, err := kernel.AddrOf(r.sys.SockName(fd))
	remote, unconnected := kernel.AddrOf(r.sys.PeerName(fd))
	if err := errors.Join(err, r.sys.Disconnect(fd)); err != nil { // which frees that port
		return nil, err
	}
	s := r.newSocket(fd, local)
	if err := r.adopt(fd, s); err != nil || unconnected != nil {
		return s, err
	}
	return s, r.connect(fd, s, remote)
}

func (r *Relay) connect(fd int, s *socket, to netip.AddrPort) error {
	s.remote = to
	return r.callWith(r.sys.Connect, fd, r.aliasOf(to))
}

// LocalAddress returns the address that a pod has for a peer.
func LocalAddress(names *netnames.Table, peer netip.Addr) netip.Addr {
	switch {
	case names.Has(peer):
		return names.Source(peer)
	case peer.Is6():
		return netip.IPv6Loopback()
	case peer.IsLoopback(), peer.IsUnspecified():
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return names.Self
}

func (r *Relay) sourceFor(s *socket, to netip.Addr) netip.AddrPort {
	if a := s.local.Addr(); r.isOwn(a) || a.IsLoopback() {
		return s.local
	}
	return netip.AddrPortFrom(LocalAddress(&r.names, to), s.local.Port())
}

// checkRoute notes whether an address is that of a group, and returns the host's error for one that it cannot reach.
func (r *Relay) checkRoute(to netip.AddrPort) (err error) {
	a := to.Addr()
	group := a.IsMulticast() || r.names.IsBroadcast(a)
	if !group && !r.isInside(a) {
		_, err = r.try(r.sys.Connect, to)
	}
	if group || errors.Is(err, unix.EACCES) {
		r.groups[a], err = true, nil
	}
	return err
}

func (r *Relay) isInside(a netip.Addr) bool {
	return r.isOwn(a) || a.IsLoopback() || a.IsUnspecified() || r.names.Has(a)
}

// prepare makes a socket a relayed one, and returns the peer that a program means by an address.
func (r *Relay) prepare(fd int, to netip.AddrPort) (*socket, netip.AddrPort, error) {
	if to = cmp.Or(r.peers[to], to); to.Addr().IsUnspecified() {
		to = netip.AddrPortFrom(LocalAddress(&r.names, to.Addr()), to.Port())
	}
	if err := r.checkRoute(to); err != nil {
		return nil, to, err
	}
	s, err := r.findOrAdopt(fd)
	switch a := to.Addr(); {
	case err != nil:
	case s.v6only && a.Is4():
		err = unix.ENETUNREACH
	case r.groups[a] && !a.IsMulticast() && !r.isSet(fd, unix.SOL_SOCKET, unix.SO_BROADCAST):
		err = unix.EACCES
	case s.local.Addr().IsLoopback() && r.isOtherPod(a):
		err = unix.EINVAL
	case r.groups[a]:
		s.reach = r.readScope(fd, s, a)
	}
	return s, to, err
}

// Connect is connect(2). direct means that the socket is not relayed, and the program is to make the call itself.
func (r *Relay) Connect(fd int, to netip.AddrPort) (direct bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a := to.Addr(); r.find(fd) == nil {
		if r.isInside(a) && to.Port() < firstUnprivileged && !r.isServed(to) || !r.isInside(a) && (r.checkRoute(to) != nil || !r.groups[a]) {
			return true, nil
		}
	}
	s, to, err := r.prepare(fd, to)
	if err != nil {
		return false, err
	}
	return false, r.connect(fd, s, to)
}

// Route returns where a socket has to send a datagram for an address.
//
// Expected errors: those of sendto(2); ErrDevice.
func (r *Relay) Route(fd int, to netip.AddrPort) (alias netip.AddrPort, group bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if to.Port() == 0 {
		return alias, false, unix.EINVAL
	}
	if _, to, err = r.prepare(fd, to); err != nil {
		return alias, false, err
	}
	return r.aliasOf(to), r.groups[to.Addr()], nil
}

// Names returns the virtual addresses of a socket. Both are invalid unless it is relayed.
func (r *Relay) Names(fd int) (local, remote netip.AddrPort) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.find(fd)
	if s == nil {
		return local, remote
	}
	if _, err := r.sys.PeerName(fd); err != nil {
		return s.local, remote
	}
	return r.sourceFor(s, s.remote.Addr()), s.remote
}
