package addresses

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Network is the handler for a pod, whose socket calls the supervisor makes.
type Network struct {
	netcall.Pod
	Histories *Histories

	supervisor *netcall.Client
	place      atomic.Pointer[place] // see findPlace
	waited     sync.Map              // ids of the threads whose accept(2) has had to wait
	inMPI      sync.Map              // thread id -> what hasMPI has found
	accepting  atomic.Int32          // calls with the supervisor, which may have taken a connection out of its queue for them
	plain      sync.Map              // devices and inodes; see notePlain
	plainCount atomic.Uint32
	udp        udpState
}

// Connect precedes the first call.
func (n *Network) Connect(inherited netcall.Line) (err error) {
	n.supervisor, err = netcall.Dial(inherited, intercept.LookEvery)
	return err
}

// Rules announce the calls that name addresses.
func (n *Network) Rules() []intercept.Rule {
	on, is, isNot := intercept.On, intercept.Is, intercept.IsNot
	from, to := intercept.AtLeast(0, firstRouting), intercept.AtMost(0, lastRouting)
	messages := intercept.Frequent( // these calls also carry the messages of ranks
		on(unix.SYS_RECVFROM, isNot(4, 0)),
		on(unix.SYS_RECVFROM, from, to, is(3, unix.MSG_DONTWAIT), is(2, 8192)), // of musl
		on(unix.SYS_RECVMSG, from, to),
		on(unix.SYS_SENDTO, isNot(5, 0)))
	return append(append(messages, n.udpRules()...),
		on(unix.SYS_BIND), on(unix.SYS_LISTEN), on(unix.SYS_CONNECT), on(unix.SYS_ACCEPT), on(unix.SYS_ACCEPT4),
		on(unix.SYS_GETSOCKNAME), on(unix.SYS_GETPEERNAME),
		on(unix.SYS_SOCKET, is(0, unix.AF_NETLINK), is(2, unix.NETLINK_ROUTE)),
		on(unix.SYS_SOCKET, is(2, unix.IPPROTO_MPTCP)),
		on(unix.SYS_IOCTL, is(1, unix.SIOCGIFADDR)), on(unix.SYS_IOCTL, is(1, unix.SIOCGIFFLAGS)),
		on(unix.SYS_IOCTL, is(1, unix.SIOCGIFCONF)))
}

// Handle takes a call that names an address of the job. The call may wait for another
// pod or for a client, so it leaves the worker.
func (n *Network) Handle(call *intercept.Call) bool {
	c := &socketCall{Call: call, network: n, socket: none}
	answer := c.decode()
	if answer == nil || !isInHostNamespace(call) {
		return false
	}
	c.start(answer)
	return true
}

// decode returns what answers the call, or nil if the call is left to other handlers and the kernel.
func (c *socketCall) decode() func() {
	if answer, ours := (udpCall{c}).decode(); ours {
		return answer
	}
	switch c.NR {
	case unix.SYS_BIND, unix.SYS_CONNECT:
		return c.decodeAddressed(c.Args[1], c.Int(2))
	case unix.SYS_SENDTO:
		return c.decodeAddressed(c.Args[4], c.Int(5))
	case unix.SYS_SENDMSG:
		var name [2]uint64 // of struct msghdr
		if c.ReadWords(1, name[:]) == nil {
			return c.decodeAddressed(name[0], int(int32(name[1]))) //nolint:gosec // a socklen_t
		}
	case unix.SYS_SETSOCKOPT:
		return (multicastCall{c}).decode()
	case unix.SYS_LISTEN:
		if c.identify() == "TCP" {
			return func() { c.forward(netcall.Request{Op: netcall.Listen, Backlog: c.Int(1)}) }
		}
	case unix.SYS_ACCEPT, unix.SYS_ACCEPT4:
		return c.decodeAccept()
	case unix.SYS_GETSOCKNAME, unix.SYS_GETPEERNAME:
		if c.network.isPlain(c.Call) {
			return nil
		}
		switch c.identify() {
		case "TCP", "UDP":
			return c.tellName
		case "UNIX", "UNIX-STREAM":
			return c.tellUnixName
		}
	default:
		if answer := c.decodeInterfaces(); answer != nil && (c.NR == unix.SYS_SOCKET || !seesHost(&c.Thread)) {
			return answer
		}
	}
	return nil
}

// identify returns the protocol of the socket in the first argument, and notes its family; "" if it is no socket.
func (c *socketCall) identify() string {
	if c.protocol != "" {
		return c.protocol
	}
	var name [32]byte
	n := 0
	if c.Thread.AsInit(func() (err error) {
		n, err = unix.Getxattr(procfs.FDPath(c.Thread.ID, c.Int(0)), "system.sockprotoname", name[:])
		return err
	}) != nil {
		return ""
	}
	protocol, six := strings.CutSuffix(unix.ByteSliceToString(name[:n]), "v6")
	if c.protocol, c.family = protocol, unix.AF_INET; six {
		c.family = unix.AF_INET6
	}
	return protocol
}

func (c *socketCall) decodeAddressed(pointer uint64, size int) func() {
	raw := make([]byte, min(max(size, 0), unix.SizeofSockaddrUnix))
	if len(raw) < 2 || c.Read(pointer, raw) != nil {
		return nil
	}
	family, at := parseAddress(raw)
	if family == unix.AF_UNIX && size == len(raw) {
		return unixName(raw[2:]).decode(c)
	}
	if !at.IsValid() {
		return nil
	}
	protocol, ofPod := c.identify(), c.network.Has(at.Addr())
	q := netcall.Request{Addr: at}
	switch {
	case protocol != "TCP", family != c.family:
		return nil
	case c.NR == unix.SYS_BIND:
		q.Op = netcall.Bind
	case c.NR == unix.SYS_CONNECT && (ofPod || at.Addr().IsLoopback() || at.Addr().IsUnspecified()):
		q.Op, c.prompt = netcall.Connect, protocol == "TCP"
		return func() { q.MPI = c.hasMPI(); c.forward(q) }
	case ofPod:
		q.Op = netcall.Datagram
	default:
		return nil
	}
	return func() { c.forward(q) }
}

// forward answers a call that returns nothing.
func (c *socketCall) forward(q netcall.Request) {
	c.send(q, func(reply netcall.Reply, _ int, ok bool) {
		if ok {
			c.conclude(reply)
		}
	})
}

func (c *socketCall) conclude(reply netcall.Reply) {
	if c.closeSocket(); reply.GoOn {
		c.Continue()
	} else {
		c.Return(0, reply.Errno)
	}
}

// tellName answers getsockname(2) and getpeername(2).
func (c *socketCall) tellName() {
	q := netcall.Request{Op: netcall.SockName}
	if c.NR == unix.SYS_GETPEERNAME {
		q.Op = netcall.PeerName
	}
	switch reply, _, ok := c.ask(q); {
	case !ok:
	case !reply.Addr.IsValid():
		c.conclude(reply)
	case c.commit():
		c.finish(0, c.writeAddress(c.Args[1], c.Args[2], formatAddress(cmp.Or(reply.Family, c.family), reply.Addr)))
	}
}

// writeAddress stores a socket address as the kernel does: cut to the size at one pointer, which then gets the full size.
func (c *socketCall) writeAddress(to, sizeAt uint64, raw []byte) error {
	var size [4]byte
	if err := c.Read(sizeAt, size[:]); err != nil {
		return err
	}
	if err := c.Write(to, raw[:min(len(raw), int(binary.NativeEndian.Uint32(size[:])))]); err != nil {
		return err
	}
	return c.Write(sizeAt, halfWords(uint32(len(raw)))) //nolint:gosec // a few bytes
}

// formatAddress is the reverse of parseAddress.
func formatAddress(family int, at netip.AddrPort) []byte {
	raw := binary.BigEndian.AppendUint16(binary.NativeEndian.AppendUint16(nil, uint16(family)), at.Port()) //nolint:gosec // AF_*
	if family == unix.AF_INET {
		return slices.Concat(raw, at.Addr().AsSlice(), make([]byte, 8))
	}
	a := kernel.Sockaddr(family, at).(*unix.SockaddrInet6).Addr //nolint:forcetypeassert // by its family
	return slices.Concat(raw, make([]byte, 4), a[:], make([]byte, 4))
}

// plainMost bounds Network.plain.
const plainMost = 1 << 16

// notePlain records a connection whose addresses need no translation: an accepted one, or else the caller's socket.
func (n *Network) notePlain(reply netcall.Reply, accepted, socket int) {
	var st unix.Stat_t
	if accepted != none {
		socket = accepted
	}
	if !reply.Plain || unix.Fstat(socket, &st) != nil {
		return
	}
	if n.plainCount.Add(1)%plainMost == 0 {
		n.plain.Clear()
	}
	n.plain.Store([2]uint64{st.Dev, st.Ino}, true)
}

func (n *Network) isPlain(c *intercept.Call) bool {
	var st unix.Stat_t
	err := c.Thread.InTable(func(dir int) error { return unix.Fstatat(dir, strconv.Itoa(c.Int(0)), &st, 0) })
	_, plain := n.plain.Load([2]uint64{st.Dev, st.Ino})
	return err == nil && plain
}

// hasMPI returns netcall.Request.MPI.
func (c *socketCall) hasMPI() bool {
	type seen struct {
		has bool
		at  time.Time
	}
	known, _ := c.network.inMPI.Load(c.TID)
	last, _ := known.(seen) // else it is zero
	if c.network.Guards && !last.has && time.Since(last.at) > time.Second {
		last = seen{netcall.LoadsMPI(c.Thread.ID), time.Now()}
		c.network.inMPI.Store(c.TID, last)
	}
	return last.has
}
