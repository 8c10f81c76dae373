// Package datagram gives a pod UDP addresses of its own. The supervisor relays the datagrams:
//
//	socket -> Relay == line between supervisors ==> Relay -> socket
//	            `-> a connected socket of the host -> outside server
//
// Whatever virtual address a socket has, it is really bound to a free port on the loopback, and its filter admits only the
// Relay. Each peer has an alias: some loopback address, with the Relay's port. pod-init translates between peers and aliases
// in the calls that name addresses (intercept/view/addresses). No real address leaves the pod or enters an image, so a restore
// needs no other pod.
//
// A socket that is connected to an outside server before it has a port, as for DNS, is not relayed until it is restored.
package datagram

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// boundAddr is the real address of all relayed sockets.
func boundAddr() netip.Addr { return netip.AddrFrom4([4]byte{127, 76, 65, 77}) }

// IsRelayed reports whether a UDP socket belongs to a Relay.
func IsRelayed(sys *kernel.Sys, fd int) bool {
	local, err := kernel.AddrOf(sys.SockName(fd))
	return err == nil && local.Addr() == boundAddr()
}

// Longest is more than the bytes of any datagram.
const Longest = 1 << 16

// Datagram has virtual addresses.
type Datagram struct {
	From  netip.AddrPort
	To    netip.AddrPort
	Data  []byte
	Group bool // To is a broadcast or multicast address
}

// Relay carries the datagrams of one pod. Its socket and goroutine exist from the first relayed socket until the process ends.
// Safe for concurrent use.
type Relay struct {
	sys *kernel.Sys

	mu      sync.Mutex // guards below
	names   netnames.Table
	host    netip.Addr // see At
	fd      int
	port    uint16 // of fd; 0 before open
	buffer  []byte
	aliases map[netip.AddrPort]netip.AddrPort // by peer
	peers   map[netip.AddrPort]netip.AddrPort // by alias
	groups  map[netip.Addr]bool               // broadcast and multicast addresses among the peers
	sockets table
	servers map[flow]*server
	pods    outbox
}

// New returns the Relay of the pod with the address self. It knows no other pods until SetPods.
func New(sys *kernel.Sys, self netip.Addr) *Relay {
	return &Relay{
		sys: sys, names: netnames.Table{Self: self}, aliases: map[netip.AddrPort]netip.AddrPort{}, peers: map[netip.AddrPort]netip.AddrPort{},
		groups: map[netip.Addr]bool{}, servers: map[flow]*server{}, pods: outbox{queues: map[netip.Addr]*queue{}},
		sockets: table{byReal: map[uint16]*socket{}, byVirtual: map[uint16][]*socket{}},
	}
}

// At sets the address of the host.
func (r *Relay) At(host netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.host = host
}

// admitOnly returns a socket filter for the packets that have a value at an offset from their UDP header.
func admitOnly(size uint16, offset, value uint32) []byte {
	return kernel.FilterBytes([]unix.SockFilter{
		{Code: unix.BPF_LD | size | unix.BPF_ABS, K: offset},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: ^uint32(0)},
		{Code: unix.BPF_RET | unix.BPF_K},
	})
}

// filter returns that of relayed sockets. No other program can send from the Relay's port, which is bound on all addresses.
func (r *Relay) filter() []byte { return admitOnly(unix.BPF_H, 0, uint32(r.port)) }

func (r *Relay) open() error {
	const sourceAddress = 0xfff00000 + 12 // SKF_NET_OFF, and the offset in the IP header
	if r.port != 0 {
		return nil
	}
	fd, err := r.sys.NewSocket(unix.AF_INET, unix.SOCK_DGRAM)
	if err != nil {
		return err
	}
	err = errors.Join(r.sys.SetSockFilter(fd, admitOnly(unix.BPF_W, sourceAddress, binary.BigEndian.Uint32(boundAddr().AsSlice()))),
		r.sys.SetSockInt(fd, unix.IPPROTO_IP, unix.IP_PKTINFO, 1), r.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, queueBytes),
		r.sys.Bind(fd, &unix.SockaddrInet4{}))
	local, nameErr := kernel.AddrOf(r.sys.SockName(fd))
	if err := errors.Join(err, nameErr); err != nil {
		return errors.Join(err, r.sys.Close(fd))
	}
	r.fd, r.port, r.buffer = fd, local.Port(), make([]byte, Longest)
	go r.run()
	return nil
}

// sweepEvery is how soon the real port of a closed socket stops counting as the job's.
const sweepEvery = time.Second

func (r *Relay) run() {
	for swept := time.Now(); ; {
		_, _ = r.sys.Poll(r.fd, unix.POLLIN, int(sweepEvery.Milliseconds())) // it is open
		r.mu.Lock()
		if r.forward(); time.Since(swept) >= sweepEvery {
			r.sweep()
			swept = time.Now()
		}
		r.mu.Unlock()
	}
}

// sweep forgets the closed sockets, after their last datagrams.
func (r *Relay) sweep() {
	closed := r.sockets.findClosed()
	r.forward()
	for _, s := range closed {
		r.sockets.remove(s)
	}
	r.sockets.swept = len(r.sockets.byReal)
}

// Forward passes on what has been sent so far. Datagrams within the pod have arrived when it returns.
func (r *Relay) Forward() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forward()
}

func (r *Relay) forward() {
	const most = queueBytes / 256              // more than the socket holds; a sender must not keep the lock taken
	const destination = unix.SizeofCmsghdr + 8 // ipi_addr
	var control [destination + 8]byte
	for i := 0; i < most && r.port != 0; i++ {
		n, _, _, sender, err := unix.Recvmsg(r.fd, r.buffer, control[:], unix.MSG_DONTWAIT)
		from, err := kernel.AddrOf(sender, err)
		if err != nil {
			return
		}
		to, known := r.peers[netip.AddrPortFrom(netip.AddrFrom4([4]byte(control[destination:])), r.port)]
		s := r.sockets.byReal[from.Port()]
		if s == nil || !known {
			continue
		}
		if d := (Datagram{From: r.sourceFor(s, to.Addr()), To: to, Data: r.buffer[:n]}); r.groups[to.Addr()] {
			r.sendToGroup(d, s.reach)
		} else {
			r.route(d)
		}
	}
}

// route sends a datagram on its way, or drops it.
func (r *Relay) route(d Datagram) {
	switch to := d.To.Addr(); {
	case r.isOtherPod(to):
		r.enqueue(r.names.PodOf(to), d)
	case r.isServed(d.To):
		if s := r.sockets.findReceiver(d); s != nil {
			_ = r.deliver(s.real, d) // likewise
		}
	default:
		r.sendOutside(d)
	}
}

// isServed reports whether an address is this pod's, at a port that the pod has ever had. Other ports lead to the host's services.
func (r *Relay) isServed(at netip.AddrPort) bool {
	_, had := r.sockets.byVirtual[at.Port()]
	return had && (r.isOwn(at.Addr()) || at.Addr().IsLoopback())
}

// deliver sends a datagram to a real port, from the alias of its sender.
func (r *Relay) deliver(port uint16, d Datagram) error {
	source := unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: r.aliasOf(d.From).Addr().As4()})
	return unix.Sendmsg(r.fd, d.Data, source, kernel.Sockaddr(unix.AF_INET, netip.AddrPortFrom(boundAddr(), port)), unix.MSG_DONTWAIT)
}

// aliasOf returns the alias of a peer, which never changes. It is random, so that a program that gets the port of a closed
// socket knows none.
func (r *Relay) aliasOf(peer netip.AddrPort) netip.AddrPort {
	for !r.aliases[peer].IsValid() {
		n := rand.Uint32() //nolint:gosec // ChaCha8, seeded by the kernel
		alias := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 128 + byte(n>>16%127), byte(n >> 8 & 255), byte(n & 255)}), r.port)
		if !r.peers[alias].IsValid() {
			r.aliases[peer], r.peers[alias] = alias, peer
		}
	}
	return r.aliases[peer]
}

// Peer returns the address that an alias stands for; any other address stays as it is.
func (r *Relay) Peer(alias netip.AddrPort) netip.AddrPort {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.peers[alias], alias)
}
