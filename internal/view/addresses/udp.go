package addresses

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/netcall"
)

// The supervisor relays UDP (internal/stream/datagram), and the kernel knows each peer by an alias. sendmsg(2) and recvmsg(2)
// have their addresses in memory, and also carry the messages of ranks, so UDP sockets get numbers of their own.
const (
	firstUDP = intercept.LastWatched + 1
	lastUDP  = firstUDP + 31
)

// udpState is what a Network knows of UDP.
type udpState struct {
	aliases, peers sync.Map              // the supervisor's answers, which never change
	restored       atomic.Pointer[[]int] // see WatchUDP
}

func (u *udpState) restoredNumbers() []int { return *cmp.Or(u.restored.Load(), new([]int)) }

func (u *udpState) watches(fd int) bool {
	return isUDPNumber(fd) || slices.Contains(u.restoredNumbers(), fd)
}

// WatchUDP adds rules for the UDP sockets of an image that have other numbers, as in those of earlier releases. Only the
// first call counts, after which processes exist.
func (n *Network) WatchUDP(numbers []int) {
	const most = 64 // filters are limited in length
	numbers = slices.DeleteFunc(slices.Clone(numbers), isUDPNumber)
	numbers = numbers[:min(len(numbers), most)]
	n.udp.restored.CompareAndSwap(nil, &numbers)
}

// udpRules announce what only UDP needs.
func (n *Network) udpRules() []intercept.Rule {
	const typeBits = 0xf // SOCK_TYPE_MASK
	on, is := intercept.On, intercept.Is
	from, to := intercept.AtLeast(0, firstUDP), intercept.AtMost(0, lastUDP)
	dgram, only := intercept.Has(1, unix.SOCK_DGRAM), intercept.Lacks(1, typeBits&^unix.SOCK_DGRAM)
	messages := []intercept.Rule{on(unix.SYS_SENDMSG, from, to), on(unix.SYS_RECVMSG, from, to)}
	for _, fd := range n.udp.restoredNumbers() {
		messages = append(messages, on(unix.SYS_SENDMSG, is(0, uint32(fd))), on(unix.SYS_RECVMSG, is(0, uint32(fd)))) //nolint:gosec // a descriptor
	}
	return append(intercept.Frequent(messages...),
		on(unix.SYS_SENDMMSG), on(unix.SYS_RECVMMSG),
		on(unix.SYS_SOCKET, is(0, unix.AF_INET), dgram, only), on(unix.SYS_SOCKET, is(0, unix.AF_INET6), dgram, only),
		on(unix.SYS_DUP, from, to), on(unix.SYS_FCNTL, from, to, is(1, unix.F_DUPFD)), on(unix.SYS_FCNTL, from, to, is(1, unix.F_DUPFD_CLOEXEC)))
}

func isUDPNumber(fd int) bool { return firstUDP <= fd && fd <= lastUDP }

// decodeUDP is decode for UDP sockets. ours is false for all other calls.
func (c *socketCall) decodeUDP() (answer func(), ours bool) {
	switch c.NR {
	case unix.SYS_SOCKET:
		if ours = c.Int(0) != unix.AF_NETLINK && c.Int(2) != unix.IPPROTO_MPTCP; ours && !c.Thread.Crowded() {
			answer = c.openUDP
		}
		return answer, ours
	case unix.SYS_DUP, unix.SYS_FCNTL:
		if isUDPNumber(c.Int(0)) && (c.NR == unix.SYS_DUP || (c.Int(1) == unix.F_DUPFD || c.Int(1) == unix.F_DUPFD_CLOEXEC) && c.Args[2] <= firstUDP) && !c.Thread.Crowded() {
			answer = c.duplicateUDP
		}
	case unix.SYS_BIND, unix.SYS_CONNECT:
		answer = c.addressUDP
	case unix.SYS_SENDTO, unix.SYS_SENDMSG, unix.SYS_SENDMMSG:
		answer = c.sendUDP
	case unix.SYS_RECVFROM, unix.SYS_RECVMSG, unix.SYS_RECVMMSG:
		answer = c.receiveUDP
	}
	return answer, answer != nil && c.identify() == "UDP"
}

// sharesNetwork is false for a caller that has made a network namespace, whose sockets the kernel serves.
func (c *socketCall) sharesNetwork() bool {
	theirs, err := os.Readlink(procfs.Path(c.Thread.ID, "ns/net"))
	ours, _ := os.Readlink(procfs.Path(procfs.Self, "ns/net")) // likewise, a kernel may have none
	return err != nil || theirs == ours
}

func (c *socketCall) openUDP() {
	c.placeUDP(c.Int(1)&unix.SOCK_CLOEXEC != 0, func() (int, error) { return unix.Socket(c.Int(0), c.Int(1)|unix.SOCK_CLOEXEC, c.Int(2)) })
}

func (c *socketCall) duplicateUDP() {
	c.placeUDP(c.NR == unix.SYS_FCNTL && c.Int(1) == unix.F_DUPFD_CLOEXEC, func() (int, error) { return c.TakeFD(c.Int(0)) })
}

// placeUDP answers a call that returns a UDP socket. Programs reopen a standard stream by taking the lowest number.
func (c *socketCall) placeUDP(closeOnExec bool, open func() (int, error)) {
	opening := intercept.Opening{
		First: firstUDP, Last: lastUDP, CloseOnExec: closeOnExec, Open: open,
		Free: func(c *intercept.Call) int { return freeNumber(c, firstUDP, lastUDP) },
	}
	if freeNumber(c.Call, 0, 2) != none || !c.sharesNetwork() || c.commit() && !c.OpenInRange(opening) {
		c.Continue()
	}
}

// readAddress returns an invalid address for all that the socket would not take as one of the internet.
func (c *socketCall) readAddress(pointer uint64, size int) netip.AddrPort {
	raw := make([]byte, min(max(size, 0), unix.SizeofSockaddrInet6))
	if len(raw) < 2 || c.Read(pointer, raw) != nil {
		return netip.AddrPort{}
	}
	if raw[0]|raw[1] == unix.AF_UNSPEC && c.family == unix.AF_INET && c.NR != unix.SYS_CONNECT { // as old programs leave it
		binary.NativeEndian.PutUint16(raw, unix.AF_INET)
	}
	family, at := parseAddress(raw)
	if family != c.family && (family != unix.AF_INET || c.NR == unix.SYS_BIND) {
		return netip.AddrPort{}
	}
	return at
}

// fetchUDP is fetchSocket for a call that may name an address, and returns false if the call has ended. A caller whose socket
// cannot be taken because of its own seccomp filter reaches all but the job's addresses.
func (c *socketCall) fetchUDP(at netip.AddrPort) bool {
	switch err := c.fetchSocket(); {
	case !c.sharesNetwork(), errors.Is(err, errors.ErrUnsupported) && !c.network.Has(at.Addr()):
		c.conclude(netcall.Reply{GoOn: true})
	case err != nil:
		c.finish(0, err)
	default:
		return true
	}
	return false
}

// addressUDP answers bind(2) and connect(2).
func (c *socketCall) addressUDP() {
	q := netcall.Request{Op: netcall.Connect, Addr: c.readAddress(c.Args[1], c.Int(2))}
	if c.NR == unix.SYS_BIND {
		q.Op, q.Unwatched = netcall.Bind, !c.network.udp.watches(c.Int(0))
	}
	if !q.Addr.IsValid() {
		c.Continue()
	} else if c.fetchUDP(q.Addr) && c.commit() {
		c.forward(q)
	}
}
