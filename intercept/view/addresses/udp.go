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

	"github.com/lampause/lampause/internal/kernel/arch"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// The supervisor relays UDP (process/socket/datagram), and the kernel knows each peer by an alias. sendmsg(2) and recvmsg(2)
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
		on(unix.SYS_DUP, from, to), on(arch.SysDup2, from, to), on(unix.SYS_DUP3, from, to), on(unix.SYS_FCNTL, from, to, is(1, unix.F_DUPFD)), on(unix.SYS_FCNTL, from, to, is(1, unix.F_DUPFD_CLOEXEC)))
}

func isUDPNumber(fd int) bool { return firstUDP <= fd && fd <= lastUDP }

// udpCall is a call that makes or uses a UDP socket.
type udpCall struct{ call *socketCall }

// decode is socketCall.decode for UDP sockets. ours is false for all other calls.
func (u udpCall) decode() (answer func(), ours bool) {
	switch u.call.NR {
	case unix.SYS_SOCKET:
		if ours = u.call.Int(0) != unix.AF_NETLINK && u.call.Int(2) != unix.IPPROTO_MPTCP; ours && !u.call.Thread.Crowded() {
			answer = u.open
		}
		return answer, ours
	case unix.SYS_DUP, arch.SysDup2, unix.SYS_DUP3, unix.SYS_FCNTL:
		answer = u.decodeCopy()
	case unix.SYS_BIND, unix.SYS_CONNECT:
		answer = u.setAddress
	case unix.SYS_SENDTO, unix.SYS_SENDMSG, unix.SYS_SENDMMSG:
		answer = u.send
	case unix.SYS_RECVFROM, unix.SYS_RECVMSG, unix.SYS_RECVMMSG:
		answer = u.receive
	}
	return answer, answer != nil && u.call.identify() == "UDP"
}

// decodeCopy is decode for the calls that may copy a descriptor.
func (u udpCall) decodeCopy() func() {
	c := u.call
	chosen := c.NR == arch.SysDup2 || c.NR == unix.SYS_DUP3
	switch {
	case !isUDPNumber(c.Int(0)), chosen && c.network.udp.watches(c.Int(1)),
		c.NR == unix.SYS_FCNTL && c.Int(1) != unix.F_DUPFD && c.Int(1) != unix.F_DUPFD_CLOEXEC:
		return nil
	case chosen, c.NR == unix.SYS_FCNTL && c.Args[2] > firstUDP, c.Thread.Crowded():
		return u.reportCopy
	}
	return u.duplicate
}

// reportCopy tells the supervisor of a socket that gets an unwatched number. A connected one needs no addresses.
func (u udpCall) reportCopy() {
	if !u.fetch(netip.AddrPort{}) {
		return
	}
	if _, err := u.call.sys.PeerName(u.call.socket); err == nil {
		u.call.conclude(netcall.Reply{GoOn: true})
	} else if u.call.commit() {
		u.call.forward(netcall.Request{Op: netcall.Copy, Unwatched: true})
	}
}

// sharesNetwork is false for a caller that has made a network namespace, whose sockets the kernel serves.
func (u udpCall) sharesNetwork() bool {
	theirs, err := os.Readlink(procfs.Path(u.call.Thread.ID, "ns/net"))
	ours, _ := os.Readlink(procfs.Path(procfs.Self, "ns/net")) // likewise, a kernel may have none
	return err != nil || theirs == ours
}

func (u udpCall) open() {
	u.place(u.call.Int(1)&unix.SOCK_CLOEXEC != 0, func() (int, error) { return unix.Socket(u.call.Int(0), u.call.Int(1)|unix.SOCK_CLOEXEC, u.call.Int(2)) })
}

func (u udpCall) duplicate() {
	u.place(u.call.NR == unix.SYS_FCNTL && u.call.Int(1) == unix.F_DUPFD_CLOEXEC, func() (int, error) { return u.call.TakeFD(u.call.Int(0)) })
}

// place answers a call that returns a UDP socket. Programs reopen a standard stream by taking the lowest number.
func (u udpCall) place(closeOnExec bool, open func() (int, error)) {
	opening := intercept.Opening{
		First: firstUDP, Last: lastUDP, CloseOnExec: closeOnExec, Open: open,
		Free: func(c *intercept.Call) int { return freeNumber(c, firstUDP, lastUDP) },
	}
	if freeNumber(u.call.Call, 0, 2) != none || !u.sharesNetwork() || u.call.commit() && !u.call.OpenInRange(opening) {
		u.call.Continue()
	}
}

// readAddress returns an invalid address for all that the socket would not take as one of the internet.
func (u udpCall) readAddress(pointer uint64, size int) netip.AddrPort {
	raw := make([]byte, min(max(size, 0), unix.SizeofSockaddrInet6))
	if len(raw) < 2 || u.call.Read(pointer, raw) != nil {
		return netip.AddrPort{}
	}
	if raw[0]|raw[1] == unix.AF_UNSPEC && u.call.family == unix.AF_INET && u.call.NR != unix.SYS_CONNECT { // as old programs leave it
		binary.NativeEndian.PutUint16(raw, unix.AF_INET)
	}
	family, at := parseAddress(raw)
	if family != u.call.family && (family != unix.AF_INET || u.call.NR == unix.SYS_BIND) {
		return netip.AddrPort{}
	}
	return at
}

// fetch is fetchSocket for a call that may name an address, and returns false if the call has ended. A caller whose socket
// cannot be taken because of its own seccomp filter reaches all but the job's addresses.
func (u udpCall) fetch(at netip.AddrPort) bool {
	switch err := u.call.fetchSocket(); {
	case !u.sharesNetwork(), errors.Is(err, errors.ErrUnsupported) && !u.call.network.Has(at.Addr()):
		u.call.conclude(netcall.Reply{GoOn: true})
	case err != nil:
		u.call.finish(0, err)
	default:
		return true
	}
	return false
}

// setAddress answers bind(2) and connect(2).
func (u udpCall) setAddress() {
	q := netcall.Request{Op: netcall.Connect, Addr: u.readAddress(u.call.Args[1], u.call.Int(2))}
	if u.call.NR == unix.SYS_BIND {
		q.Op, q.Unwatched = netcall.Bind, !u.call.network.udp.watches(u.call.Int(0))
	}
	if !q.Addr.IsValid() {
		u.call.Continue()
	} else if u.fetch(q.Addr) && u.call.commit() {
		u.call.forward(q)
	}
}
