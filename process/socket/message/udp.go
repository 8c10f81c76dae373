package message

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/socket/datagram"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// DescribeUDP describes a UDP socket with its queue. why is not empty when the socket cannot come
// back as it is now; a later checkpoint may succeed. Unread datagrams from addresses for which
// outside returns true are left out: after a recovery they appear lost in transit.
func DescribeUDP(sys *kernel.Sys, fd int, outside func(netip.Addr) bool) (u *image.UDPEnd, why string, err error) {
	u = &image.UDPEnd{}
	if u.Family, err = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); err != nil {
		return nil, "", err
	}
	if u.Local, u.ShutR, u.ShutW, err = UDPName(sys, fd); err != nil {
		return nil, "", err
	}
	if to, err := kernel.AddrOf(sys.PeerName(fd)); err == nil {
		u.Remote = to.String()
	} else if !errors.Is(err, unix.ENOTCONN) {
		return nil, "", err
	}
	if u.SocketOptions, why, err = options(sys, fd, u.Family).Read(); err != nil || why != "" {
		return u, why, err
	}
	if u.Away, err = addressGone(sys, u); err != nil {
		return nil, "", err
	}
	if held, err := HoldsBack(sys, fd); err != nil || held {
		return u, "a datagram was begun and not sent yet (MSG_MORE, UDP_CORK)", err
	}
	q, err := Peek(sys, fd, unix.SOCK_DGRAM, false)
	if err != nil {
		return nil, "", err
	}
	if u.Away && (u.Remote != "" || len(q.Messages) > 0) { // no route leads from or to that address
		return u, fmt.Sprintf("it is bound to %s, which this host does not have, and is connected or has unread datagrams", u.Local), nil
	}
	for i, m := range q.Messages {
		from, err := kernel.AddrPort(q.From[i])
		if err != nil {
			return nil, "", err
		}
		if outside(from.Addr()) {
			continue
		}
		if here, err := sys.HasAddress(from.Addr()); err != nil || !here {
			return u, fmt.Sprintf("an unread datagram came from %v, another host", from), err
		}
		u.Queue = append(u.Queue, image.Datagram{From: from.String(), Data: m})
	}
	return u, "", nil
}

// addressGone reports whether a new socket could not be bound to the address of u: the host has lost
// the address, or the program has cleared IP_FREEBIND.
func addressGone(sys *kernel.Sys, u *image.UDPEnd) (_ bool, err error) {
	a, _ := netip.ParseAddrPort(u.Local) //nolint:errcheck // empty without an address
	if !a.Addr().IsGlobalUnicast() || u.Options["freebind"] != 0 || u.Options["transparent"] != 0 {
		return false, nil
	}
	fd, err := sys.NewSocket(u.Family, unix.SOCK_DGRAM)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, sys.Close(fd)) }()
	err = sys.Bind(fd, kernel.Sockaddr(u.Family, netip.AddrPortFrom(a.Addr(), 0)))
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return true, nil
	}
	return false, err
}

// HoldsBack reports whether a UDP socket holds the start of a datagram that it was told to hold
// back. The kernel counts those bytes as unsent, together with datagrams that the network device has
// not taken yet, so the latter are given some time to leave.
func HoldsBack(sys *kernel.Sys, fd int) (bool, error) {
	for deadline := time.Now().Add(5 * time.Millisecond); ; time.Sleep(50 * time.Microsecond) {
		n, err := sys.SockIoctl(fd, unix.SIOCOUTQ)
		if err != nil || n == 0 || time.Now().After(deadline) {
			return n != 0, err
		}
	}
}

// UDPName returns the address that a UDP socket is bound to, empty for none, and which directions
// are shut down. A shutdown of writing alone can be detected only on connected sockets.
func UDPName(sys *kernel.Sys, fd int) (name string, shutR, shutW bool, err error) {
	a, err := kernel.AddrOf(sys.SockName(fd))
	if err != nil {
		return "", false, false, err
	}
	if a.Port() != 0 {
		name = a.String()
	}
	ready, err := sys.Poll(fd, unix.POLLRDHUP, 0)
	if shutR, shutW = ready&unix.POLLRDHUP != 0, ready&unix.POLLHUP != 0; err == nil && !shutR {
		shutW, err = shutForWriting(sys, fd, a)
	}
	return name, shutR, shutW, err
}

func shutForWriting(sys *kernel.Sys, fd int, local netip.AddrPort) (bool, error) {
	remote, err := kernel.AddrOf(sys.PeerName(fd))
	if errors.Is(err, unix.ENOTCONN) {
		return false, nil
	}
	var st unix.Stat_t
	if err := errors.Join(err, unix.Fstat(fd, &st)); err != nil {
		return false, err
	}
	t := kernel.TCPTuple{Family: unix.AF_INET6, LocalPort: local.Port(), RemotePort: remote.Port()}
	if remote.Addr().Unmap().Is4() {
		t.Family = unix.AF_INET
	}
	copy(t.Local[:], local.Addr().Unmap().AsSlice())
	copy(t.Remote[:], remote.Addr().Unmap().AsSlice())
	return sys.UDPShutForWriting(st.Ino, t)
}

// UDP makes the UDP sockets of an image, by description, from 1.
type UDP struct {
	// Relay, unless nil, gets the new sockets that have an address.
	Relay *datagram.Relay

	sys     *kernel.Sys
	store   *fdstore.Store
	sockets map[int]*udpSocket
	byPort  map[uint16][]*udpSocket
	ids     []int
	shared  map[string]bool // addresses of sockets that are about to be closed
}

type udpSocket struct {
	want          *image.UDPEnd
	file          *fdstore.File
	kept          bool
	local, remote netip.AddrPort // zero for none
}

// NewUDP returns the maker of the UDP sockets among descs. New sockets belong to store.
//
// Expected errors: image.ErrCorrupt for an invalid address.
func NewUDP(sys *kernel.Sys, store *fdstore.Store, descs []image.Description) (*UDP, error) {
	x := &UDP{sys: sys, store: store, byPort: map[uint16][]*udpSocket{}, sockets: map[int]*udpSocket{}, shared: map[string]bool{}}
	for i := range descs {
		u := descs[i].UDP
		if u == nil {
			continue
		}
		k := &udpSocket{want: u}
		for _, a := range []struct {
			text string
			to   *netip.AddrPort
		}{{u.Local, &k.local}, {u.Remote, &k.remote}} {
			if a.text == "" {
				continue
			}
			var err error
			if *a.to, err = netip.ParseAddrPort(a.text); err != nil {
				return nil, fmt.Errorf("%w: udp address: %w", image.ErrCorrupt, err)
			}
		}
		x.sockets[i+1], x.byPort[k.local.Port()] = k, append(x.byPort[k.local.Port()], k)
		x.ids = append(x.ids, i+1)
	}
	return x, nil
}

// KeepFile says that a live socket, bound to the right address, stays in the
// place of a description.
func (x *UDP) KeepFile(desc int, live *fdstore.File) {
	x.sockets[desc].file, x.sockets[desc].kept = live, true
}

// Yield lets the live socket fd, which is bound and about to be closed, share its address with the
// socket that replaces it.
func (x *UDP) Yield(address string, fd int) error {
	x.shared[address] = true
	return x.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
}

// File returns the socket of a description, nil for none.
func (x *UDP) File(desc int) *fdstore.File {
	if k := x.sockets[desc]; k != nil {
		return k.file
	}
	return nil
}

// Make creates the sockets that are missing, and empties those that exist.
//
// Expected errors: kernel errors with EADDRINUSE (another program has the
// address), EADDRNOTAVAIL.
func (x *UDP) Make() error {
	for _, id := range x.ids {
		k := x.sockets[id]
		if err := errors.Join(x.make(k), x.store.Trim()); err != nil {
			return fmt.Errorf("udp socket %s: %w", k.want.Local, err)
		}
	}
	return nil
}

func (x *UDP) make(k *udpSocket) (err error) {
	if k.kept {
		if err := options(x.sys, k.file.FD(), k.want.Family).Quiet(); err != nil {
			return err
		}
		if err := drain(x.sys, k.file.FD(), unix.SOCK_DGRAM); err != nil {
			return err
		}
		if !k.remote.IsValid() {
			if _, err := x.sys.PeerName(k.file.FD()); err == nil {
				return x.sys.Disconnect(k.file.FD())
			}
			return nil
		}
		return x.sys.Connect(k.file.FD(), kernel.Sockaddr(k.want.Family, k.remote))
	}
	if k.file, err = x.store.Make(x.sys.NewSocket(k.want.Family, unix.SOCK_DGRAM)); err != nil {
		return err
	}
	if x.Relay != nil {
		moved := *k.want
		moved.SocketOptions = x.Relay.MoveToHost(moved.SocketOptions)
		k.want = &moved
	}
	o := options(x.sys, k.file.FD(), k.want.Family)
	if err := o.Write(k.want.SocketOptions); err != nil {
		return err
	}
	if err := o.Buffers(k.want.SocketOptions); err != nil { // the queue has to fit
		return err
	}
	if k.local.IsValid() && x.Relay != nil {
		rest := *k.want // for Fill
		rest.SocketOptions, err = x.Relay.Restore(k.file.FD(), k.want, k.local, k.remote)
		k.want, rest.Queue = &rest, nil
		return err
	}
	if k.local.IsValid() {
		if err := x.bind(k); err != nil {
			return err
		}
	}
	if !k.remote.IsValid() {
		return nil
	}
	return x.sys.Connect(k.file.FD(), kernel.Sockaddr(k.want.Family, k.remote))
}

// isClient reports whether u is connected to another machine, which answers to whatever address u has.
func isClient(u *image.UDPEnd) bool {
	local, _ := netip.ParseAddrPort(u.Local) //nolint:errcheck // empty without an address
	remote, err := netip.ParseAddrPort(u.Remote)
	return err == nil && len(u.Queue) == 0 && !remote.Addr().Unmap().IsLoopback() && remote.Addr() != local.Addr()
}

// bind gives k its address. SO_REUSEADDR is set before only if the program had
// set it: otherwise other programs could share the address.
func (x *UDP) bind(k *udpSocket) error {
	reuse := k.want.Options[sockopt.ReuseAddr]
	if x.shared[k.want.Local] {
		reuse = 1 // finish takes it back
	}
	if reuse != 0 {
		if err := x.sys.SetSockInt(k.file.FD(), unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse); err != nil {
			return err
		}
	}
	if k.want.Away { // finish takes it back
		if err := x.sys.SetSockInt(k.file.FD(), unix.IPPROTO_IP, unix.IP_FREEBIND, 1); err != nil {
			return err
		}
	}
	err := x.sys.Bind(k.file.FD(), kernel.Sockaddr(k.want.Family, k.local))
	if errors.Is(err, unix.EADDRNOTAVAIL) && isClient(k.want) { // connect(2) chooses an address of this machine
		err = x.sys.Bind(k.file.FD(), kernel.Sockaddr(k.want.Family, kernel.AnyAddress(k.want.Family, k.local.Port())))
	}
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("another program has the address: %w", err)
	}
	return err
}

// Fill sends the unread datagrams again, and gives the sockets their options.
func (x *UDP) Fill() error {
	for _, id := range x.ids {
		k := x.sockets[id]
		if k.file == nil {
			continue
		}
		for _, d := range k.want.Queue {
			if err := errors.Join(x.send(k, d), x.store.Trim()); err != nil {
				return fmt.Errorf("udp socket %s: put back a datagram from %s: %w", k.want.Local, d.From, err)
			}
		}
	}
	for _, id := range x.ids {
		k := x.sockets[id]
		if k.file == nil {
			continue
		}
		if err := errors.Join(x.finish(k), x.store.Trim()); err != nil {
			return fmt.Errorf("udp socket %s: %w", k.want.Local, err)
		}
	}
	return nil
}

// finish sets what would have affected the datagrams that Fill sends.
func (x *UDP) finish(k *udpSocket) error {
	if how := shutdown(k.want.ShutR, k.want.ShutW); how >= 0 {
		if err := x.sys.Shutdown(k.file.FD(), how); err != nil && !errors.Is(err, unix.ENOTCONN) { // it is shut all the same
			return err
		}
	}
	return options(x.sys, k.file.FD(), k.want.Family).All(k.want.SocketOptions)
}

// shutdown returns the argument of shutdown(2), -1 for none.
func shutdown(r, w bool) int {
	switch {
	case r && w:
		return unix.SHUT_RDWR
	case r:
		return unix.SHUT_RD
	case w:
		return unix.SHUT_WR
	default:
		return -1
	}
}

// send sends a datagram to k from where it came from.
func (x *UDP) send(k *udpSocket, d image.Datagram) (err error) {
	from, err := netip.ParseAddrPort(d.From)
	if err != nil {
		return fmt.Errorf("%w: %w", image.ErrCorrupt, err)
	}
	to := k.local
	if to.Addr().IsUnspecified() {
		to = netip.AddrPortFrom(from.Addr(), to.Port())
	}
	fd, family := -1, unix.AF_INET
	if from.Addr().Is6() {
		family = unix.AF_INET6
	}
	for _, s := range x.byPort[from.Port()] {
		if s.file != nil && (s.local.Addr() == from.Addr() || s.local.Addr().IsUnspecified()) {
			fd, family = s.file.FD(), s.want.Family
			break
		}
	}
	if fd < 0 {
		if fd, err = x.sys.NewSocket(family, unix.SOCK_DGRAM); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, x.sys.Close(fd)) }()
		if err := x.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
			return err
		}
		if err := x.sys.Bind(fd, kernel.Sockaddr(family, from)); err != nil {
			return err
		}
	}
	n, err := x.sys.GiveMessage(fd, d.Data, nil, kernel.Sockaddr(family, to))
	if err == nil && n < len(d.Data) {
		err = unix.EAGAIN
	}
	return err
}
