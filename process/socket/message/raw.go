package message

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Raw and packet sockets have no exclusive address. So they are always recreated, even for a process
// that is rolled back in place. Source: raw(7), packet(7).

// tableReadings is how often a socket is looked for in the kernel's table. The table is read in
// pieces, each of which starts at an index: a row is skipped if any process of the network namespace
// closes a socket between two pieces.
const tableReadings = 20

// IsRaw reports whether DescribeRaw describes sockets of a family and a type.
func IsRaw(family, typ int) bool {
	return family == unix.AF_PACKET || typ == unix.SOCK_RAW && (family == unix.AF_INET || family == unix.AF_INET6)
}

// DescribeRaw describes a raw or packet socket with the inode ino. why is not empty when the socket
// cannot come back, which is found out by trying. Unread packets are left to the caller.
func DescribeRaw(sys *kernel.Sys, fd int, ino uint64) (r *image.RawEnd, why string, err error) {
	r = &image.RawEnd{}
	var errs [3]error
	r.Family, errs[0] = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	r.Type, errs[1] = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	r.Protocol, errs[2] = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, "", err
	}
	describe := describeIP
	if r.Family == unix.AF_PACKET {
		describe = describePacket
	}
	for range tableReadings {
		if why, err = describe(sys, fd, ino, r); !errors.Is(err, unix.ENOENT) {
			break
		}
	}
	if errors.Is(err, unix.ENOENT) {
		return r, "a raw or packet socket that the kernel does not describe is not supported", nil
	} else if err != nil || why != "" {
		return r, why, err
	}
	if r.SocketOptions, why, err = rawOptions(sys, fd, r).Read(); err != nil || why != "" {
		return r, why, err
	}
	trial, err := MakeRaw(sys, r)
	switch {
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EADDRNOTAVAIL), errors.Is(err, unix.ENETUNREACH):
		return r, fmt.Sprintf("a restart could not make this raw or packet socket: %v", err), nil
	case err != nil:
		return r, "", err
	}
	return r, "", sys.Close(trial)
}

func describeIP(sys *kernel.Sys, fd int, ino uint64, r *image.RawEnd) (why string, err error) {
	own, err := sys.RawName(fd, false)
	if err != nil {
		return "", err
	}
	r.Local = own.Addr()
	peer, err := procfs.RawPeer(r.Family, ino)
	if err != nil {
		return "", err
	}
	if r.Remote, err = sys.RawName(fd, true); errors.Is(err, unix.ENOTCONN) {
		r.Remote = netip.AddrPortFrom(peer, 0)
	} else if err != nil {
		return "", err
	}
	if shut, err := rawShutDown(sys, fd, r.Family); err != nil || shut {
		return "a raw socket that was shut down is not supported", err
	}
	if held, err := HoldsBack(sys, fd); err != nil || held {
		return "a datagram was begun and not sent yet (MSG_MORE)", err
	}
	if alert, _ := sys.SockInt(fd, unix.IPPROTO_IPV6, unix.IPV6_ROUTER_ALERT); alert > 0 { //nolint:errcheck // IPv4 and old kernels do not know it
		return "IPV6_ROUTER_ALERT is not supported", nil // the kernel does not report its value
	}
	if routes, err := mayRoute(r); err != nil || routes {
		return "a raw socket that may be the host's multicast router (MRT_INIT) is not supported", err
	}
	return "", nil
}

// rawShutDown reports whether a raw socket was shut down in a direction in which that has an effect.
func rawShutDown(sys *kernel.Sys, fd, family int) (bool, error) {
	ready, err := sys.Poll(fd, unix.POLLRDHUP, 0)
	if err != nil || ready&(unix.POLLRDHUP|unix.POLLERR) != 0 { // an unread error is an obstacle of its own
		return ready&unix.POLLRDHUP != 0, err
	}
	return sys.RawShutForWriting(fd, family)
}

// mayRoute reports whether a socket could be the one that holds the kernel's table of multicast
// routes. The kernel reports only whether such a socket exists.
func mayRoute(r *image.RawEnd) (bool, error) {
	version := "ipv4"
	if r.Family == unix.AF_INET6 && r.Protocol == unix.IPPROTO_ICMPV6 {
		version = "ipv6"
	} else if r.Family != unix.AF_INET || r.Protocol != unix.IPPROTO_IGMP {
		return false, nil
	}
	b, err := os.ReadFile("/proc/sys/net/" + version + "/conf/all/mc_forwarding")
	if errors.Is(err, fs.ErrNotExist) { // the kernel cannot route them
		return false, nil
	}
	return !bytes.HasPrefix(b, []byte("0")), err
}

func describePacket(sys *kernel.Sys, fd int, ino uint64, r *image.RawEnd) (why string, err error) {
	info, err := sys.PacketSocket(ino)
	switch {
	case err != nil:
		return "", err
	case info.Ring:
		return "the rings of a packet socket (PACKET_RX_RING, PACKET_TX_RING) are not supported", nil
	case info.Fanout:
		return "packet sockets that share their packets (PACKET_FANOUT) are not supported", nil
	case info.Index < 0:
		return "a packet socket is bound to an interface that was removed", nil
	case info.Index > 0:
		if r.Device, err = sys.InterfaceName(fd, info.Index); err != nil {
			return "", err
		}
	}
	r.Protocol = info.Protocol
	for _, g := range info.Groups {
		name, err := sys.InterfaceName(fd, g.Index)
		if err != nil {
			return "", err
		}
		r.Groups = append(r.Groups, image.PacketGroup{Device: name, Type: g.Type, Address: bytes.Clone(g.Address)})
	}
	return "", nil
}

func rawOptions(sys *kernel.Sys, fd int, r *image.RawEnd) sockopt.Socket {
	s := sockopt.Socket{Sys: sys, FD: fd, Kind: sockopt.Raw, Family: r.Family}
	if r.Family == unix.AF_PACKET {
		s.Kind = sockopt.Packet
	}
	return s
}

// MakeRaw makes an empty raw or packet socket as described by want.
//
// Expected errors: EPERM (it takes CAP_NET_RAW); EADDRNOTAVAIL, ENETUNREACH, ENODEV (this
// host lacks its address, a route or its interface).
func MakeRaw(sys *kernel.Sys, want *image.RawEnd) (int, error) {
	protocol, bind := want.Protocol, bindIP
	if want.Family == unix.AF_PACKET {
		protocol, bind = int(bits.ReverseBytes16(uint16(protocol))), bindPacket //nolint:gosec // it has no more
	}
	fd, err := sys.RawSocket(want.Family, want.Type, protocol)
	if err != nil {
		return -1, err
	}
	if err = rawOptions(sys, fd, want).All(want.SocketOptions); err == nil {
		err = bind(sys, fd, want)
	}
	if err == nil { // it received everything until it had its filter and address
		err = sys.DropPackets(fd)
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func bindIP(sys *kernel.Sys, fd int, want *image.RawEnd) error {
	if want.Local.IsValid() && !want.Local.IsUnspecified() {
		if err := sys.Bind(fd, kernel.Sockaddr(want.Family, netip.AddrPortFrom(want.Local, 0))); err != nil {
			return fmt.Errorf("address %v: %w", want.Local, err)
		}
	}
	if !want.Remote.IsValid() {
		return nil
	}
	return sys.Connect(fd, kernel.Sockaddr(want.Family, want.Remote))
}

func bindPacket(sys *kernel.Sys, fd int, want *image.RawEnd) error {
	for _, g := range want.Groups {
		index, err := sys.InterfaceIndex(fd, g.Device)
		if err != nil {
			return fmt.Errorf("interface %s: %w", g.Device, err)
		}
		var request [40]byte                                                             // struct packet_mreq, with room for the longest address
		binary.NativeEndian.PutUint32(request[:], uint32(index))                         //nolint:gosec // the kernel's own number
		binary.NativeEndian.PutUint16(request[4:], uint16(g.Type))                       //nolint:gosec // likewise
		binary.NativeEndian.PutUint16(request[6:], uint16(copy(request[8:], g.Address))) //nolint:gosec // at most 32
		if err := sys.SetSockString(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, string(request[:])); err != nil {
			return fmt.Errorf("membership on %s: %w", g.Device, err)
		}
	}
	if want.Device == "" {
		return nil
	}
	index, err := sys.InterfaceIndex(fd, want.Device)
	switch {
	case err != nil:
		return fmt.Errorf("interface %s: %w", want.Device, err)
	case want.Type == unix.SOCK_PACKET:
		return sys.BindByName(fd, want.Device)
	}
	return sys.Bind(fd, &unix.SockaddrLinklayer{Ifindex: index}) // it keeps its protocol
}
