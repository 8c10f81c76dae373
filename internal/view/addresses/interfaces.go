package addresses

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/intercept"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/netcall"
)

// MPI libraries publish the addresses of their interfaces. In a pod without a network namespace they must find the pod's
// own, wherever it runs, and no other than that and the loopback's. They ask by ioctl(2), or through rtnetlink(7). A
// filter cannot tell what kind a socket is, so routing sockets get numbers of their own.
const (
	firstRouting = intercept.FirstWatched - 4
	lastRouting  = intercept.FirstWatched - 1
)

// decodeInterfaces is decode for these calls.
func (c *socketCall) decodeInterfaces() func() {
	switch {
	case c.NR == unix.SYS_SOCKET && c.Int(2) == unix.IPPROTO_MPTCP: // programs fall back to TCP
		return func() { c.Return(0, unix.EPROTONOSUPPORT) }
	case c.NR == unix.SYS_SOCKET && !c.Thread.Crowded():
		return c.openRouting
	case c.NR == unix.SYS_IOCTL && c.Int(1) == unix.SIOCGIFADDR && c.identify() != "":
		return c.withPlace(c.tellAddress)
	case c.NR == unix.SYS_IOCTL && c.Int(1) == unix.SIOCGIFCONF && c.identify() != "":
		return c.withPlace(c.listAddresses)
	case (c.NR == unix.SYS_RECVMSG || c.NR == unix.SYS_RECVFROM) && c.identify() == "NETLINK":
		return c.withPlace(c.receiveRouting)
	}
	return nil
}

// withPlace returns a function that calls answer with the supervisor's reply to netcall.Interface.
func (c *socketCall) withPlace(answer func(*netcall.Reply)) func() {
	return func() {
		if c.network.place.Load() == nil {
			reply, _, ok := c.ask(netcall.Request{Op: netcall.Interface})
			if !ok {
				return
			}
			c.network.place.Store(&reply)
		}
		if c.commit() {
			answer(c.network.place.Load())
		}
	}
}

// interfaceEntries returns a struct ifreq for each address of the pod. Source: netdevice(7).
func (c *socketCall) interfaceEntries(place *netcall.Reply) [][]byte {
	entry := func(name string, a netip.Addr) []byte {
		raw := make([]byte, 40)
		copy(raw, name)
		copy(raw[unix.IFNAMSIZ:], formatAddress(unix.AF_INET, netip.AddrPortFrom(a, 0)))
		return raw
	}
	return [][]byte{entry("lo", netip.AddrFrom4([4]byte{127, 0, 0, 1})), entry(place.Link, c.network.Self)}
}

func (c *socketCall) tellAddress(place *netcall.Reply) {
	name := make([]byte, unix.IFNAMSIZ)
	if c.Read(c.Args[2], name) != nil {
		c.Continue() // it fails
		return
	}
	for _, entry := range c.interfaceEntries(place) {
		if unix.ByteSliceToString(entry) == unix.ByteSliceToString(name) {
			c.finish(0, c.Write(c.Args[2], entry[:unix.IFNAMSIZ+unix.SizeofSockaddrInet4]))
			return
		}
	}
	c.finish(0, unix.EADDRNOTAVAIL)
}

func (c *socketCall) listAddresses(place *netcall.Reply) {
	var conf [2]uint64 // struct ifconf: a size, a buffer
	entries := c.interfaceEntries(place)
	err := c.Read(c.Args[2], kernel.Bytes(conf[:]))
	if err == nil && conf[1] != 0 {
		entries = entries[:min(len(entries), int(uint32(conf[0]))/len(entries[0]))] //nolint:gosec // an int
		err = c.Write(conf[1], slices.Concat(entries...))
	}
	if err == nil {
		err = c.Write(c.Args[2], halfWords(uint32(len(slices.Concat(entries...))))) //nolint:gosec // two entries
	}
	c.finish(0, err)
}

// openRouting answers socket(2) for a routing socket. If none of their numbers is free, it gets an ordinary one.
func (c *socketCall) openRouting() {
	kind := c.Int(1)
	opening := intercept.Opening{
		First: firstRouting, Last: lastRouting, CloseOnExec: kind&unix.SOCK_CLOEXEC != 0,
		Free: func(c *intercept.Call) int { return freeNumber(c, firstRouting, lastRouting) },
		Open: func() (int, error) { return unix.Socket(unix.AF_NETLINK, kind|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE) },
	}
	if c.commit() && !c.OpenInRange(opening) {
		c.Continue()
	}
}

// freeNumber returns the caller's lowest free descriptor number in a range, or none.
func freeNumber(c *intercept.Call, first, last int) int {
	for n := first; n <= last; n++ {
		if errors.Is(unix.Lstat(procfs.FDPath(c.Thread.ID, n), new(unix.Stat_t)), unix.ENOENT) {
			return n
		}
	}
	return none
}

// routingBuffer is where recvmsg(2) or recvfrom(2) wants a message of the kernel.
type routingBuffer struct {
	data, size, sender, senderSize uint64
	flags                          int
}

// routingBuffer returns false for a message in several parts, which libraries do not ask for.
func (c *socketCall) routingBuffer() (routingBuffer, bool) {
	if c.NR == unix.SYS_RECVFROM {
		return routingBuffer{c.Args[1], c.Args[2], c.Args[4], c.Args[5], c.Int(3)}, true
	}
	var header [4]uint64 // of struct msghdr: name, its size, vector, its length
	var vector [2]uint64
	ok := c.Read(c.Args[1], kernel.Bytes(header[:])) == nil && header[3] == 1 &&
		c.Read(header[2], kernel.Bytes(vector[:])) == nil
	return routingBuffer{vector[0], vector[1], header[0], c.Args[1] + 8, c.Int(2)}, ok
}

func (c *socketCall) receiveRouting(place *netcall.Reply) {
	const longest, controlSize = 1 << 16, 40 // bytes; the offset in struct msghdr, before the flags
	b, ok := c.routingBuffer()
	if !ok || c.fetchSocket() != nil {
		c.Continue()
		return
	}
	data := make([]byte, min(b.size, longest))
	n, _, flags, from, err := unix.Recvmsg(c.socket, data, nil, b.flags|unix.MSG_DONTWAIT)
	sender, _ := from.(*unix.SockaddrNetlink)
	if errors.Is(err, unix.EAGAIN) { // an answer would be there: it waits for news
		c.conclude(netcall.Reply{GoOn: true})
		return
	}
	if data = data[:min(max(n, 0), len(data))]; err == nil {
		if protocol, _ := c.sys.SockInt(c.socket, unix.SOL_SOCKET, unix.SO_PROTOCOL); protocol == unix.NETLINK_ROUTE { // it is open
			showOwnAddress(data, place.Host, c.network.Self)
		}
		err = c.Write(b.data, data)
	}
	if err == nil && b.sender != 0 && sender != nil {
		err = c.writeAddress(b.sender, b.senderSize, halfWords(unix.AF_NETLINK, sender.Pid, sender.Groups))
	}
	if err == nil && c.NR == unix.SYS_RECVMSG {
		err = c.Write(c.Args[1]+controlSize, halfWords(0, 0, uint32(flags))) //nolint:gosec // flags
	}
	c.finish(n, err)
}

func halfWords(all ...uint32) (raw []byte) {
	for _, v := range all {
		raw = binary.NativeEndian.AppendUint32(raw, v)
	}
	return raw
}

// showOwnAddress changes routing messages in place: self replaces the address host, and the messages about other
// addresses than that and the loopback's become void.
func showOwnAddress(messages []byte, host, self netip.Addr) {
	for len(messages) >= unix.SizeofNlMsghdr {
		size := int(binary.NativeEndian.Uint32(messages))
		if size < unix.SizeofNlMsghdr || size > len(messages) {
			return
		}
		switch body := messages[unix.SizeofNlMsghdr:size]; binary.NativeEndian.Uint16(messages[4:]) {
		case unix.RTM_NEWADDR:
			if !replaceAddress(body, unix.SizeofIfAddrmsg, host, self, unix.IFA_ADDRESS, unix.IFA_LOCAL) {
				binary.NativeEndian.PutUint16(messages[4:], unix.NLMSG_NOOP)
				clear(body) // musl takes it for an address all the same, but of no interface
			}
		case unix.RTM_NEWROUTE:
			replaceAddress(body, unix.SizeofRtMsg, host, self, unix.RTA_PREFSRC)
		}
		messages = messages[min((size+3)&^3, len(messages)):]
	}
}

// replaceAddress changes some kinds of attributes that follow a header. It reports whether one of them had the address
// host, or one of the loopback.
func replaceAddress(body []byte, header int, host, self netip.Addr, kinds ...uint16) (found bool) {
	_ = kernel.EachAttribute(body[min(header, len(body)):], func(kind uint16, value []byte) { // the kernel has written them
		if a, ok := netip.AddrFromSlice(value); ok && slices.Contains(kinds, kind) {
			if found = found || a == host || a.IsLoopback(); a == host {
				copy(value, self.AsSlice())
			}
		}
	})
	return found
}
