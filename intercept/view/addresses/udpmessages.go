package addresses

import (
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/datagram"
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

func (u udpCall) hasMany() bool {
	return u.call.NR == unix.SYS_SENDMMSG || u.call.NR == unix.SYS_RECVMMSG
}

// readMessages returns the call's messages up to the first invalid one, and its flags.
func (u udpCall) readMessages() (all []message, flags int) {
	if u.call.NR == unix.SYS_SENDTO || u.call.NR == unix.SYS_RECVFROM {
		return []message{{name: u.call.Args[4], nameSize: u.call.Args[5], vector: u.call.Args[1:3]}}, u.call.Int(3)
	}
	count, flags := 1, u.call.Int(2)
	if u.hasMany() {
		count, flags = min(u.call.Int(2), vectorMost), u.call.Int(3)
	}
	for at := u.call.Args[1]; len(all) < count; at += headerSize {
		var h [6]uint64
		if u.call.Read(at, kernel.Bytes(h[:])) != nil || h[3] > vectorMost {
			break
		}
		m := message{at, h[0], h[1], h[4], h[5], make([]uint64, 2*h[3])}
		if h[3] > 0 && u.call.Read(h[2], kernel.Bytes(m.vector)) != nil {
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
func (u udpCall) transferAll(all []message, transfer func(message) (int, error)) (int, error) {
	if !u.hasMany() {
		return transfer(all[0])
	}
	for i, m := range all {
		n, err := transfer(m)
		if err == nil {
			err = u.call.Write(m.header+lengthAt, halfWords(uint32(n))) //nolint:gosec // of a datagram
		}
		if err != nil && (i == 0 || errors.Is(err, errEnded)) {
			return 0, err
		} else if err != nil {
			return i, nil //nolint:nilerr // as the kernel, once a message has been transferred
		}
	}
	return len(all), nil
}

// translate returns the address with which the supervisor answers a request, from a cache if useCache.
func (u udpCall) translate(q netcall.Request, cache *sync.Map, useCache bool) (netip.AddrPort, error) {
	known, _ := cache.Load(q.Addr)
	if at, ok := known.(netip.AddrPort); ok && useCache {
		return at, nil
	}
	reply, _, ok := u.call.ask(q)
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

func (u udpCall) readDestination(m message) netip.AddrPort {
	return u.readAddress(m.name, int(int32(m.nameSize))) //nolint:gosec // a socklen_t
}

// send answers sendto(2), sendmsg(2) and sendmmsg(2). It waits for the relay, so that a datagram within the pod has arrived
// as on a loopback, and that senders cannot overrun the relay.
func (u udpCall) send() {
	all, flags := u.readMessages()
	named := slices.IndexFunc(all, func(m message) bool { return u.readDestination(m).IsValid() })
	if named < 0 {
		u.call.Continue()
		return
	}
	if !u.fetch(u.readDestination(all[named])) || !u.call.commit() {
		return
	}
	n, err := u.transferAll(all, func(m message) (int, error) {
		n, err := u.sendMessage(m, flags)
		if err != nil {
			return 0, err
		}
		if _, _, ok := u.call.ask(netcall.Request{Op: netcall.Sent, Unwatched: !u.call.network.udp.watches(u.call.Int(0))}); !ok {
			return 0, errEnded
		}
		return n, nil
	})
	if !errors.Is(err, errEnded) {
		u.call.finish(n, err)
	}
}

func (u udpCall) sendMessage(m message, flags int) (int, error) {
	var to unix.Sockaddr
	if peer := u.readDestination(m); peer.IsValid() {
		alias, err := u.translate(netcall.Request{Op: netcall.Datagram, Addr: peer}, &u.call.network.udp.aliases, datagram.IsRelayed(u.call.sys, u.call.socket))
		if err != nil {
			return 0, err
		}
		to = kernel.Sockaddr(u.call.family, alias)
	} else if m.name != 0 {
		return 0, unix.EINVAL
	}
	data, control := m.newBuffer(), make([]byte, min(m.controlSize, datagram.Longest))
	if m.copyData(data, u.call.Read) != nil || len(control) > 0 && u.call.Read(m.control, control) != nil {
		return 0, unix.EFAULT
	}
	setPacketInfo(control, netip.IPv4Unspecified(), 0)
	return unix.SendmsgN(u.call.socket, data, control, to, flags|unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL) // a loopback never blocks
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

// receive answers recvfrom(2), recvmsg(2) and recvmmsg(2). A socket without a port may become a relayed one while the
// call waits.
func (u udpCall) receive() {
	all, flags := u.readMessages()
	if flags&unix.MSG_ERRQUEUE != 0 || !slices.ContainsFunc(all, func(m message) bool { return m.name|m.controlSize != 0 }) {
		u.call.Continue()
		return
	}
	if !u.fetch(netip.AddrPort{}) {
		return
	}
	if _, err := u.call.sys.PeerName(u.call.socket); err == nil && !datagram.IsRelayed(u.call.sys, u.call.socket) {
		u.call.conclude(netcall.Reply{GoOn: true})
		return
	}
	if status, _ := u.call.sys.FileFlags(u.call.socket); status&unix.O_NONBLOCK != 0 { // it is open
		flags |= unix.MSG_DONTWAIT
	}
	for began := time.Now(); u.awaitDatagram(flags, began) && u.call.commit(); u.call.committed = false {
		n, err := u.transferAll(all, func(m message) (int, error) {
			if m.header != all[0].header && flags&(unix.MSG_DONTWAIT|unix.MSG_WAITFORONE) == 0 {
				u.awaitMore(began)
			}
			return u.receiveMessage(m, flags&^unix.MSG_WAITFORONE)
		})
		switch ready, _ := u.call.sys.Poll(u.call.socket, unix.POLLRDHUP, 0); { // 0 if the call has ended
		case errors.Is(err, errEnded):
		case !errors.Is(err, unix.EAGAIN) || flags&unix.MSG_DONTWAIT != 0:
			u.call.finish(n, err)
		case ready&unix.POLLRDHUP != 0: // after shutdown(2) the kernel does not wait
			u.call.conclude(netcall.Reply{GoOn: true})
		case u.call.Uncommit(): // another thread was faster
			continue
		}
		return
	}
}

// awaitDatagram returns false if the call has ended instead.
func (u udpCall) awaitDatagram(flags int, began time.Time) bool {
	idle := isIdle(u.call.socket)
	if idle && flags&unix.MSG_DONTWAIT != 0 {
		u.call.finish(0, unix.EAGAIN)
		return false
	}
	return !idle || u.call.awaitReadable(began)
}

// awaitMore waits for a further datagram of recvmmsg(2). Its caller may be held, which keeps signals and checkpoints away. So
// after a second without one, the call returns what it has, as after a signal.
func (u udpCall) awaitMore(began time.Time) {
	limit := time.Second
	if us, _ := u.call.sys.SockTimeout(u.call.socket, unix.SO_RCVTIMEO); us > 0 { // it is open
		limit = min(limit, time.Duration(us)*time.Microsecond)
	}
	if timeout := make([]uint64, 2); u.call.ReadWords(4, timeout) == nil {
		limit = min(limit, time.Duration(timeout[0]*1e9+timeout[1])-time.Since(began)) //nolint:gosec // a struct timespec
	}
	for end := time.Now().Add(limit); isIdle(u.call.socket) && time.Now().Before(end) && !u.call.MustYield(); {
		_, _ = u.call.sys.Poll(u.call.socket, unix.POLLIN, int(intercept.LookEvery.Milliseconds())) // isIdle tells
	}
}

func (u udpCall) receiveMessage(m message, flags int) (int, error) {
	data, control := m.newBuffer(), make([]byte, min(m.controlSize, datagram.Longest))
	n, controlSize, resultFlags, sender, err := unix.Recvmsg(u.call.socket, data, control, flags|unix.MSG_DONTWAIT)
	from, err := kernel.AddrOf(sender, err)
	if err == nil {
		from, err = u.translate(netcall.Request{Op: netcall.Sender, Addr: from}, &u.call.network.udp.peers, true)
	}
	if err != nil {
		return 0, err
	}
	sizeAt := m.nameSize
	if err = m.copyData(data[:min(n, len(data))], u.call.Write); m.header != 0 {
		const loopback = 1 // its index
		setPacketInfo(control[:controlSize], datagram.LocalAddress(&u.call.network.Table, from.Addr()), loopback)
		sizeAt, err = m.header+nameSizeAt, errors.Join(err, u.call.Write(m.control, control[:controlSize]),
			u.call.Write(m.header+controlSizeAt, halfWords(uint32(controlSize), 0, uint32(resultFlags)))) //nolint:gosec // a size, and flags
	}
	if err == nil && m.name != 0 {
		err = u.call.writeAddress(m.name, sizeAt, formatAddress(u.call.family, from))
	}
	return n, err
}
