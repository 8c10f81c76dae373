package datagram

import (
	"encoding/binary"
	"maps"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// scope says where a socket's datagrams for a broadcast or multicast address go.
type scope struct{ ownPod, otherPods bool }

// readScope follows the kernel's rules. Groups of IPv6 stay in their pod, as all traffic between pods is IPv4.
func (r *Relay) readScope(fd int, s *socket, to netip.Addr) scope {
	leaves := !s.local.Addr().IsLoopback()
	switch {
	case !to.IsMulticast():
		return scope{true, leaves}
	case to.Is6():
		return scope{ownPod: r.isSet(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP)}
	}
	via, _ := r.sys.SockInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_IF) // then it has named no interface
	if !leaves || unpackAddress(via).IsLoopback() {
		return scope{ownPod: true}
	}
	return scope{r.isSet(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP), r.isSet(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL)}
}

// sendToGroup passes on a broadcast or multicast of this pod.
func (r *Relay) sendToGroup(d Datagram, reach scope) {
	if d.Group = true; reach.ownPod {
		r.deliverToGroup(d)
	}
	for a, pod := range r.names.Pods {
		if reach.otherPods && a == pod && pod != r.names.Self {
			r.enqueue(pod, d)
		}
	}
}

// deliverToGroup gives a datagram to all sockets at its port. As for the kernel, any member on the host admits a multicast.
func (r *Relay) deliverToGroup(d Datagram) {
	to, sockets := d.To.Addr(), r.sockets.byVirtual[d.To.Port()]
	if len(sockets) == 0 || to.IsMulticast() && !sockopt.HasMember(to) {
		return
	}
	for _, s := range sockets {
		if s.accepts(to) && s.isOpen() {
			_ = r.deliver(s.real, d) // any network may lose it
		}
	}
}

// multicastInterface is the key of IP_MULTICAST_IF among the options of a socket.
const multicastInterface = "multicast_if"

// unpackAddress returns the address in an option that getsockopt(2) has reported as a number.
func unpackAddress(option int) netip.Addr {
	return netip.AddrFrom4([4]byte(binary.NativeEndian.AppendUint32(nil, uint32(option)))) //nolint:gosec // four bytes
}

func packAddress(a netip.Addr) int {
	return int(int32(binary.NativeEndian.Uint32(a.AsSlice()))) //nolint:gosec // as getsockopt reports it
}

// MoveToHost returns a socket's options with the interface of the present host in place of those that they name for multicasts.
func (r *Relay) MoveToHost(o image.SocketOptions) image.SocketOptions {
	r.mu.Lock()
	defer r.mu.Unlock()
	o.Options, o.Settings = maps.Clone(o.Options), maps.Clone(o.Settings)
	nameInterface(o.Options, r.host)
	sockopt.MoveGroups(o.Settings, netnames.FindInterface(r.host))
	return o
}

// namesHost reports whether IP_MULTICAST_IF has an address that stands for the host.
func namesHost(options map[string]int) bool {
	via := unpackAddress(options[multicastInterface])
	return !via.IsUnspecified() && !via.IsLoopback()
}

// nameInterface replaces such an address.
func nameInterface(options map[string]int, a netip.Addr) {
	if a.Is4() && namesHost(options) {
		options[multicastInterface] = packAddress(a)
	}
}

// OmitHost returns a copy of a socket's options without those that change with its host.
func OmitHost(options map[string]int) map[string]int {
	if options = maps.Clone(options); namesHost(options) {
		delete(options, multicastInterface)
	}
	return options
}
