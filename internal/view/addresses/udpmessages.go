package addresses

import (
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/intercept"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/netcall"
	"github.com/lampause/lampause/internal/stream/datagram"
)

// Offsets in struct mmsghdr, which begins with a struct msghdr, and its size.
const (
	nameSizeAt    = 8
	controlSizeAt = 40 // the flags follow
	lengthAt      = 56
	headerSize    = 64
)

// vectorMost bounds the parts of a message, and the messages of a call: UIO_MAXIOV.
const vectorMost = 1024

// message says where the parts of a datagram are in the caller's memory.
type message struct {
	header               uint64 // 0 for sendto(2) and recvfrom(2)
	name, nameSize       uint64 // recvfrom(2) has a pointer to the size
	control, controlSize uint64
	vector               []uint64 // pairs of address and size
}

// errEnded means that the call has ended, or its caller has left.
var errEnded = errors.New("the call has ended")

func (c *socketCall) hasMany() bool { return c.NR == unix.SYS_SENDMMSG || c.NR == unix.SYS_RECVMMSG }

// readMessages returns the call's messages up to the first invalid one, and its flags.
func (c *socketCall) readMessages() (all []message, flags int) {
	if c.NR == unix.SYS_SENDTO || c.NR == unix.SYS_RECVFROM {
		return []message{{name: c.Args[4], nameSize: c.Args[5], vector: c.Args[1:3]}}, c.Int(3)
	}
	count, flags := 1, c.Int(2)
	if c.hasMany() {
		count, flags = min(c.Int(2), vectorMost), c.Int(3)
	}
	for at := c.Args[1]; len(all) < count; at += headerSize {
		var h [6]uint64
		if c.Read(at, kernel.Bytes(h[:])) != nil || h[3] > vectorMost {
			break
		}
		m := message{at, h[0], h[1], h[4], h[5], make([]uint64, 2*h[3])}
		if h[3] > 0 && c.Read(h[2], kernel.Bytes(m.vector)) != nil {
			break
		}
		all = append(all, m)
	}
	return all, flags
}

// newBuffer returns one of the message's size, up to more than any datagram has.
func (m message) newBuffer() []byte {
	size := uint64(0)
	for part := range slices.Chunk(m.vector, 2) {
		size += min(part[1], datagram.Longest)
	}
	return make([]byte, min(size, datagram.Longest))
}

// copyData reads or writes the beginning of the message.
func (m message) copyData(data []byte, transfer func(at uint64, part []byte) error) error {
	for part := range slices.Chunk(m.vector, 2) {
		n := min(part[1], uint64(len(data)))
		if n > 0 && transfer(part[0], data[:n]) != nil {
			return unix.EFAULT
		}
		data = data[n:]
	}
	return nil
}

// transferAll sends or receives messages until one fails, and returns the result of the call.
func (c *socketCall) transferAll(all []message, transfer func(message) (int, error)) (int, error) {
	if !c.hasMany() {
		return transfer(all[0])
	}
	for i, m := range all {
		n, err := transfer(m)
		if err == nil {
			err = c.Write(m.header+lengthAt, halfWords(uint32(n))) //nolint:gosec // of a datagram
		}
		if err != nil && (i == 0 || errors.Is(err, errEnded)) {
			return 0, err
		} else if err != nil {
			return i, nil
		}
	}
	return len(all), nil
}

// translate returns the address with which the supervisor answers a request, from a cache if useCache.
func (c *socketCall) translate(q netcall.Request, cache *sync.Map, useCache bool) (netip.AddrPort, error) {
	known, _ := cache.Load(q.Addr)
	if at, ok := known.(netip.AddrPort); ok && useCache {
		return at, nil
	}
	reply, _, ok := c.ask(q)
	switch {
	case !ok:
		return reply.Addr, errEnded
	case reply.Errno != 0:
		return reply.Addr, reply.Errno
	case !reply.Group:
		cache.Store(q.Addr, reply.Addr)
	}
	return reply.Addr, nil
}

func (c *socketCall) readDestination(m message) netip.AddrPort {
	return c.readAddress(m.name, int(int32(m.nameSize))) //nolint:gosec // a socklen_t
}

// sendUDP answers sendto(2), sendmsg(2) and sendmmsg(2). It waits for the relay, so that a datagram within the pod has arrived
// as on a loopback, and that senders cannot overrun the relay.
func (c *socketCall) sendUDP() {
	all, flags := c.readMessages()
	named := slices.IndexFunc(all, func(m message) bool { return c.readDestination(m).IsValid() })
	if named < 0 {
		c.Continue()
		return
	}
	if !c.fetchUDP(c.readDestination(all[named])) || !c.commit() {
		return
	}
	n, err := c.transferAll(all, func(m message) (int, error) {
		n, err := c.sendMessage(m, flags)
		if err != nil {
			return 0, err
		}
		if _, _, ok := c.ask(netcall.Request{Op: netcall.Sent, Unwatched: !c.network.udp.watches(c.Int(0))}); !ok {
			return 0, errEnded
		}
		return n, nil
	})
	if !errors.Is(err, errEnded) {
		c.finish(n, err)
	}
}

func (c *socketCall) sendMessage(m message, flags int) (int, error) {
	var to unix.Sockaddr
	if peer := c.readDestination(m); peer.IsValid() {
		alias, err := c.translate(netcall.Request{Op: netcall.Datagram, Addr: peer}, &c.network.udp.aliases, datagram.IsRelayed(c.sys, c.socket))
		if err != nil {
			return 0, err
		}
		to = kernel.Sockaddr(c.family, alias)
	} else if m.name != 0 {
		return 0, unix.EINVAL
	}
	data, control := m.newBuffer(), make([]byte, min(m.controlSize, datagram.Longest))
	if m.copyData(data, c.Read) != nil || len(control) > 0 && c.Read(m.control, control) != nil {
		return 0, unix.EFAULT
	}
	setPacketInfo(control, netip.IPv4Unspecified(), 0)
	return unix.SendmsgN(c.socket, data, control, to, flags|unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL) // a loopback never blocks
}

// setPacketInfo replaces the local address and the interface in control messages. Source: ip(7), ipv6(7).
func setPacketInfo(control []byte, local netip.Addr, link uint32) {
	all, _ := unix.ParseSocketControlMessage(control) // the kernel refuses invalid ones
	for _, m := range all {
		switch a := local.As16(); {
		case m.Header.Level == unix.IPPROTO_IP && m.Header.Type == unix.IP_PKTINFO:
			copy(m.Data, slices.Concat(halfWords(link), a[12:], a[12:]))
		case m.Header.Level == unix.IPPROTO_IPV6 && m.Header.Type == unix.IPV6_PKTINFO:
			copy(m.Data, slices.Concat(a[:], halfWords(link)))
		}
	}
}

// receiveUDP answers recvfrom(2), recvmsg(2) and recvmmsg(2). A socket without a port may become a relayed one while the
// call waits.
func (c *socketCall) receiveUDP() {
	all, flags := c.readMessages()
	if flags&unix.MSG_ERRQUEUE != 0 || !slices.ContainsFunc(all, func(m message) bool { return m.name|m.controlSize != 0 }) {
		c.Continue()
		return
	}
	if !c.fetchUDP(netip.AddrPort{}) {
		return
	}
	if _, err := c.sys.PeerName(c.socket); err == nil && !datagram.IsRelayed(c.sys, c.socket) {
		c.conclude(netcall.Reply{GoOn: true})
		return
	}
	if status, _ := c.sys.FileFlags(c.socket); status&unix.O_NONBLOCK != 0 { // it is open
		flags |= unix.MSG_DONTWAIT
	}
	for began := time.Now(); c.awaitDatagram(flags, began) && c.commit(); c.committed = false {
		n, err := c.transferAll(all, func(m message) (int, error) {
			if m.header != all[0].header && flags&(unix.MSG_DONTWAIT|unix.MSG_WAITFORONE) == 0 {
				c.awaitMore(began)
			}
			return c.receiveMessage(m, flags&^unix.MSG_WAITFORONE)
		})
		switch ready, _ := c.sys.Poll(c.socket, unix.POLLRDHUP, 0); { // 0 if the call has ended
		case errors.Is(err, errEnded):
		case !errors.Is(err, unix.EAGAIN) || flags&unix.MSG_DONTWAIT != 0:
			c.finish(n, err)
		case ready&unix.POLLRDHUP != 0: // after shutdown(2) the kernel does not wait
			c.conclude(netcall.Reply{GoOn: true})
		case c.Uncommit(): // another thread was faster
			continue
		}
		return
	}
}

// awaitDatagram returns false if the call has ended instead.
func (c *socketCall) awaitDatagram(flags int, began time.Time) bool {
	idle := isIdle(c.socket)
	if idle && flags&unix.MSG_DONTWAIT != 0 {
		c.finish(0, unix.EAGAIN)
		return false
	}
	return !idle || c.awaitReadable(began)
}

// awaitMore waits for a further datagram of recvmmsg(2). Its caller may be held, which keeps signals and checkpoints away. So
// after a second without one, the call returns what it has, as after a signal.
func (c *socketCall) awaitMore(began time.Time) {
	limit := time.Second
	if us, _ := c.sys.SockTimeout(c.socket, unix.SO_RCVTIMEO); us > 0 { // it is open
		limit = min(limit, time.Duration(us)*time.Microsecond)
	}
	if timeout := make([]uint64, 2); c.ReadWords(4, timeout) == nil {
		limit = min(limit, time.Duration(timeout[0]*1e9+timeout[1])-time.Since(began)) //nolint:gosec // a struct timespec
	}
	for end := time.Now().Add(limit); isIdle(c.socket) && time.Now().Before(end) && !c.MustYield(); {
		_, _ = c.sys.Poll(c.socket, unix.POLLIN, int(intercept.LookEvery.Milliseconds())) // isIdle tells
	}
}

func (c *socketCall) receiveMessage(m message, flags int) (int, error) {
	data, control := m.newBuffer(), make([]byte, min(m.controlSize, datagram.Longest))
	n, controlSize, resultFlags, sender, err := unix.Recvmsg(c.socket, data, control, flags|unix.MSG_DONTWAIT)
	from, err := kernel.AddrOf(sender, err)
	if err == nil {
		from, err = c.translate(netcall.Request{Op: netcall.Sender, Addr: from}, &c.network.udp.peers, true)
	}
	if err != nil {
		return 0, err
	}
	sizeAt := m.nameSize
	if err = m.copyData(data[:min(n, len(data))], c.Write); m.header != 0 {
		const loopback = 1 // its index
		setPacketInfo(control[:controlSize], datagram.LocalAddress(&c.network.Table, from.Addr()), loopback)
		sizeAt, err = m.header+nameSizeAt, errors.Join(err, c.Write(m.control, control[:controlSize]),
			c.Write(m.header+controlSizeAt, halfWords(uint32(controlSize), 0, uint32(resultFlags)))) //nolint:gosec // a size, and flags
	}
	if err == nil && m.name != 0 {
		err = c.writeAddress(m.name, sizeAt, formatAddress(c.family, from))
	}
	return n, err
}
