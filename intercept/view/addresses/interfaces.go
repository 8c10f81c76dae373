package addresses

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// MPI libraries publish the addresses of their interfaces. In a pod they must find the pod's
// own, wherever it runs, and no other than those and the loopback's. They ask by ioctl(2), or through rtnetlink(7). A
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
		return c.withPlace((*place).tellAddress)
	case c.NR == unix.SYS_IOCTL && c.Int(1) == unix.SIOCGIFCONF && c.identify() != "":
		return c.withPlace((*place).listAddresses)
	case c.NR == unix.SYS_IOCTL && c.Int(1) == unix.SIOCGIFFLAGS && c.identify() != "":
		return c.withPlace((*place).tellFlags)
	case (c.NR == unix.SYS_RECVMSG || c.NR == unix.SYS_RECVFROM) && c.identify() == "NETLINK":
		return c.withPlace((*place).receiveRouting)
	}
	return nil
}

// hostView is the name that a thread takes while the site's libfabric looks for its adapters; see fabric/site/choice.c.
// They are found by the real addresses of the present host, and closed before each checkpoint.
const hostView = "lampause-host\n"

// seesHost reports whether a thread has that name.
func seesHost(t *intercept.Thread) bool {
	var name []byte
	err := t.AsInit(func() (err error) {
		name, err = procfs.Read(t.ID, "comm")
		return err
	})
	return err == nil && string(name) == hostView
}

// withPlace returns a function that commits the call, and answers it.
func (c *socketCall) withPlace(answer func(*place, *socketCall)) func() {
	return func() {
		if place := c.network.findPlace(); c.commit() {
			answer(place, c)
		}
	}
}

// interfaceEntries returns a struct ifreq with one address for each interface of the pod. Source: netdevice(7).
func (p *place) interfaceEntries(c *socketCall) (entries [][]byte) {
	for _, s := range slices.CompactFunc(slices.Clone(p.shown), func(a, b netnames.Shown) bool { return a.Link == b.Link }) {
		if s.Link == p.link {
			s.Virtual = c.network.Self
		}
		raw := make([]byte, 40)
		copy(raw, s.Link)
		copy(raw[unix.IFNAMSIZ:], formatAddress(unix.AF_INET, netip.AddrPortFrom(s.Virtual, 0)))
		entries = append(entries, raw)
	}
	return entries
}

// tellFlags marks the pod's further interfaces as members of a bond, since the primary one carries their traffic. Open MPI
// and PMIx skip those; they would connect over each, and fail over one whose address every host has.
func (p *place) tellFlags(c *socketCall) {
	raw := make([]byte, unix.IFNAMSIZ)
	_ = c.Read(c.Args[2], raw) // else no interface has the name
	name := unix.ByteSliceToString(raw)
	further := name != p.link && slices.ContainsFunc(p.shown[1:], func(s netnames.Shown) bool { return s.Link == name })
	request, err := unix.NewIfreq(name)
	if !further || err != nil || c.fetchSocket() != nil {
		c.Continue()
		return
	}
	if err = unix.IoctlIfreq(c.socket, unix.SIOCGIFFLAGS, request); err == nil {
		err = c.Write(c.Args[2]+unix.IFNAMSIZ, binary.NativeEndian.AppendUint16(nil, request.Uint16()|unix.IFF_SLAVE))
	}
	c.finish(0, err)
}

func (p *place) tellAddress(c *socketCall) {
	name := make([]byte, unix.IFNAMSIZ)
	if c.Read(c.Args[2], name) != nil {
		c.Continue() // it fails
		return
	}
	for _, entry := range p.interfaceEntries(c) {
		if unix.ByteSliceToString(entry) == unix.ByteSliceToString(name) {
			c.finish(0, c.Write(c.Args[2], entry[:unix.IFNAMSIZ+unix.SizeofSockaddrInet4]))
			return
		}
	}
	c.finish(0, unix.EADDRNOTAVAIL)
}

func (p *place) listAddresses(c *socketCall) {
	var conf [2]uint64 // struct ifconf: a size, a buffer
	entries := p.interfaceEntries(c)
	err := c.Read(c.Args[2], kernel.Bytes(conf[:]))
	if err == nil && conf[1] != 0 {
		entries = entries[:min(len(entries), int(uint32(conf[0]))/len(entries[0]))] //nolint:gosec // an int
		err = c.Write(conf[1], slices.Concat(entries...))
	}
	if err == nil {
		err = c.Write(c.Args[2], halfWords(uint32(len(slices.Concat(entries...))))) //nolint:gosec // a few entries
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

func (p *place) receiveRouting(c *socketCall) {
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
			p.showAddresses(data)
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

// showAddresses changes routing messages in place: the pod's addresses replace those of the host, and the messages about
// addresses that the pod does not see become void.
func (p *place) showAddresses(messages []byte) {
	for len(messages) >= unix.SizeofNlMsghdr {
		size := int(binary.NativeEndian.Uint32(messages))
		if size < unix.SizeofNlMsghdr || size > len(messages) {
			return
		}
		switch body := messages[unix.SizeofNlMsghdr:size]; binary.NativeEndian.Uint16(messages[4:]) {
		case unix.RTM_NEWADDR:
			if !p.replaceAddress(body, unix.SizeofIfAddrmsg, unix.IFA_ADDRESS, unix.IFA_LOCAL) {
				binary.NativeEndian.PutUint16(messages[4:], unix.NLMSG_NOOP)
				clear(body) // musl takes it for an address all the same, but of no interface
			}
		case unix.RTM_NEWROUTE:
			p.replaceAddress(body, unix.SizeofRtMsg, unix.RTA_PREFSRC)
		}
		messages = messages[min((size+3)&^3, len(messages)):]
	}
}

// replaceAddress changes some kinds of attributes that follow a header. It reports whether one of them had an address
// that the pod sees.
func (p *place) replaceAddress(body []byte, header int, kinds ...uint16) (found bool) {
	_ = kernel.EachAttribute(body[min(header, len(body)):], func(kind uint16, value []byte) { // the kernel has written them
		if a, ok := netip.AddrFromSlice(value); ok && slices.Contains(kinds, kind) {
			i := slices.IndexFunc(p.shown, func(s netnames.Shown) bool { return s.Actual == a })
			if found = found || i >= 0 || a.IsLoopback(); i >= 0 {
				copy(value, p.shown[i].Virtual.AsSlice())
			}
		}
	})
	return found
}
