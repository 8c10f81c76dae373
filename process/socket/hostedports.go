package socket

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// portTable is the part of Hosted that knows the bound TCP sockets.
type portTable struct {
	names    netnames.Table
	claims   *netnames.Claims
	abstract *netnames.Abstract
	claimed  map[uint16]bool    // real ports
	ports    map[uint64]*port   // by cookie
	byPort   map[uint16][]*port // by the virtual port
	served   map[uint16]bool    // virtual ports at which the pod has ever listened
}

func newPortTable(self netip.Addr) portTable {
	return portTable{
		names: netnames.Table{Self: self}, claims: netnames.NewClaims(), abstract: netnames.NewAbstract(), claimed: map[uint16]bool{},
		ports: map[uint64]*port{}, byPort: map[uint16][]*port{}, served: map[uint16]bool{},
	}
}

// port is a TCP socket of a Hosted pod that was bound, or listens. Its real port differs from the virtual one if another
// program of the host had that.
type port struct {
	cookie  uint64
	address netip.Addr // virtual
	virtual uint16     // 0 until connect(2) chooses the port, with IP_BIND_ADDRESS_NO_PORT
	actual  netip.AddrPort
	listens bool
}

// takes reports whether the socket is bound to a virtual address, or to a wildcard that may cover it.
func (p *port) takes(a netip.Addr) bool {
	return p.address == a || p.address.IsUnspecified() && (a.Is4() || p.address.Is6())
}

func (h *Hosted) identify(fd int) (local netip.AddrPort, cookie uint64, err error) {
	local, err = kernel.AddrOf(h.sys.SockName(fd))
	cookie, cookieErr := h.sys.SockCookie(fd)
	return local, cookie, errors.Join(err, cookieErr)
}

// virtual returns the local address by which the pod knows a socket that is not connected within the job.
func (h *Hosted) virtual(cookie uint64, local netip.AddrPort) netip.AddrPort {
	a, number := local.Addr(), local.Port()
	p := h.ports[cookie]
	switch {
	case p != nil && !p.address.IsUnspecified():
		a = p.address
	case !a.Is4() || a.IsLoopback() || a.IsUnspecified() || a.IsMulticast():
	case a == h.host:
		a = h.self
	default:
		a = h.names.Source(a)
	}
	if p != nil && p.actual.Port() == number {
		number = p.virtual
	}
	return netip.AddrPortFrom(a, number)
}

// actual returns the real address for one of the pod's.
func (h *Hosted) actual(a netip.Addr) netip.Addr {
	if h.names.PodOf(a) == h.self {
		return h.host
	}
	return a
}

// firstUnprivileged is the lowest port that users may bind.
const firstUnprivileged = 1024

func nextPort(at netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(at.Addr(), max(at.Port()+1, firstUnprivileged))
}

// Names returns the virtual addresses of a socket. remote is invalid unless it is connected within the job. family is 0,
// or the one that it had before a restore.
func (h *Hosted) Names(fd int) (local, remote netip.AddrPort, family int, err error) {
	local, cookie, err := h.identify(fd)
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.byCookie[cookie]
	if p == nil {
		return h.virtual(cookie, local), remote, 0, err
	}
	if _, unconnected := h.sys.PeerName(fd); unconnected == nil {
		remote = withAlias(p.remote, p.was.RemoteAlias)
	}
	return withAlias(p.local, p.was.LocalAlias), remote, p.was.Family, err
}

// IsPlain reports whether a socket is connected within the job, and its real addresses are its virtual ones.
func (h *Hosted) IsPlain(fd int) bool {
	cookie, _ := h.sys.SockCookie(fd) // else none has it
	p := h.find(cookie)
	return p != nil && p.actual == flow{p.local, p.remote} && p.was.LocalAlias == "" && p.was.RemoteAlias == ""
}

// rename gives an end that is not connected within the job its virtual address. h may be nil.
func (h *Hosted) rename(e *end) {
	if h == nil || e.conn != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	e.local = h.virtual(e.tcp.Cookie, e.local)
	e.tcp.Local = e.local.String()
	if a := h.names.PodOf(e.local.Addr()); a.Is6() && !a.IsLoopback() && !a.IsUnspecified() && !e.connected() && e.tcp.State != stateSynSent && e.tcp.State != stateClose {
		e.refuse("it listens at an IPv6 address of this host, which no other host has", false)
	}
}

func (h *Hosted) bindTo(fd int, at netip.AddrPort) error {
	family, err := h.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return err
	}
	return h.sys.Bind(fd, kernel.Sockaddr(family, at))
}

// Bind is bind(2) for a TCP socket. With private, only the pod's own sockets can take the port away.
func (h *Hosted) Bind(fd int, at netip.AddrPort, private bool) error {
	return h.bind(fd, at, private, false)
}

// bind with restoring takes for granted that the pod's sockets may share the port, as they did.
func (h *Hosted) bind(fd int, at netip.AddrPort, private, restoring bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	a, number := h.actual(at.Addr()), at.Port()
	if at.Addr().Is6() && a.Is4() { // all traffic between pods is IPv4
		_ = h.sys.SetSockInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 0) // else bind fails, too
	}
	rival, apart := h.findRival(at)
	switch {
	case rival != nil: // the kernel decides whether the two may share their port
		number = rival.actual.Port()
	case number < firstUnprivileged || !private:
	case apart, h.hasForeignListener(netip.AddrPortFrom(a, number)), !h.claimPort(number):
		number = 0
	}
	err := h.bindTo(fd, netip.AddrPortFrom(a, number))
	if err != nil && rival == nil {
		h.releasePorts()
	}
	if errors.Is(err, unix.EADDRINUSE) && number != 0 && (rival == nil && private || restoring) {
		err = h.bindTo(fd, netip.AddrPortFrom(a, 0))
	}
	if err == nil {
		_, err = h.enterPort(fd, at)
	}
	return err
}

// findRival returns a socket of the pod that may have a virtual address; a listener, if there is one. apart says that one
// has the port at another virtual address, for which the same real address stands.
func (h *Hosted) findRival(at netip.AddrPort) (rival *port, apart bool) {
	for _, p := range h.byPort[at.Port()] {
		switch a := at.Addr(); {
		case p.virtual == 0, p.listens && !h.stillListens(p):
		case !p.takes(a) && !a.IsUnspecified():
			apart = apart || p.address.IsUnspecified() && h.actual(a).Is4() || p.actual.Addr() == h.actual(a)
		case rival == nil || p.listens:
			rival = p
		}
	}
	return rival, apart
}

func (h *Hosted) hasForeignListener(at netip.AddrPort) bool {
	ours, taken := h.listenerAt(at)
	return taken && ours == nil
}

// IsOwners reports whether the listener at a real address belongs to the owner of the job.
func (h *Hosted) IsOwners(at netip.AddrPort) bool {
	found, err := h.lookUp(flow{at, netip.AddrPortFrom(at.Addr(), 0)})
	return err == nil && int(found.UID) == unix.Geteuid()
}

// claimPort returns false if another pod has a real port.
func (t *portTable) claimPort(number uint16) bool {
	t.claimed[number] = t.claimed[number] || t.claims.Take(netnames.TCPPort(number))
	return t.claimed[number]
}

// releasePorts ends the claims that no socket needs.
func (t *portTable) releasePorts() {
	needed := map[uint16]bool{}
	for _, p := range t.ports {
		needed[p.actual.Port()] = true
	}
	for number := range t.claimed {
		if !needed[number] {
			t.claims.Release(netnames.TCPPort(number))
			delete(t.claimed, number)
		}
	}
}

// enterPort records the virtual address of a socket. The kernel has chosen the parts of it that are zero.
func (h *Hosted) enterPort(fd int, at netip.AddrPort) (*port, error) {
	local, cookie, err := h.identify(fd)
	if err != nil {
		return nil, err
	}
	address, virtual := cmp.Or(at.Addr(), h.virtual(cookie, local).Addr()), at.Port()
	if local.Port() == 0 {
		h.ports[cookie] = &port{cookie: cookie, address: address, actual: local}
		return h.ports[cookie], nil
	}
	if p := h.ports[cookie]; p != nil && p.actual == local {
		return p, nil
	}
	if virtual == 0 {
		free := local
		for slices.ContainsFunc(h.byPort[free.Port()], func(p *port) bool { return p.actual.Port() != local.Port() }) {
			free = nextPort(free)
		}
		virtual = free.Port()
	}
	p := &port{cookie: cookie, address: address, virtual: virtual, actual: local}
	// Older sockets that had both ports are mostly closed, and a program may probe for ports without end.
	h.byPort[virtual] = append(slices.DeleteFunc(h.byPort[virtual], func(old *port) bool {
		gone := old.listens && !h.stillListens(old)
		if gone {
			delete(h.ports, old.cookie)
		}
		return gone
	}), p)
	h.ports[cookie] = p
	return p, nil
}

// Listen is listen(2) for a TCP socket.
func (h *Hosted) Listen(fd, backlog int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.sys.Listen(fd, backlog); err != nil {
		return err
	}
	p, err := h.enterPort(fd, netip.AddrPort{})
	if p != nil {
		p.listens, h.served[p.virtual] = true, true
		h.claimPort(p.actual.Port())
	}
	return err
}

// listenerAt returns the pod's listener that takes connections to a real address. taken says that any program's does.
func (h *Hosted) listenerAt(at netip.AddrPort) (p *port, taken bool) {
	found, err := h.lookUp(flow{at, netip.AddrPortFrom(at.Addr(), 0)})
	if err != nil || found.State != stateListen {
		return nil, false
	}
	return h.ports[found.Cookie], true
}

// stillListens also holds if another listener of the pod shares the port.
func (h *Hosted) stillListens(p *port) bool {
	now, _ := h.listenerAt(p.actual)
	return now != nil && now.virtual == p.virtual
}

// Resolve returns the real address of the listener that takes connections to a virtual address of this pod. Without one,
// foreign says whether a connection may go to that very address, because a program that is no pod listens there at a
// port that this pod has never served.
func (h *Hosted) Resolve(to netip.AddrPort) (at netip.AddrPort, foreign bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.actual(to.Addr())
	for _, p := range h.byPort[to.Port()] {
		if at = netip.AddrPortFrom(a, p.actual.Port()); !p.listens || !p.takes(to.Addr()) {
			continue
		}
		if now, _ := h.listenerAt(at); now != nil && now.virtual == to.Port() && now.takes(to.Addr()) {
			return at, false
		}
	}
	here := a == to.Addr() || h.host == h.self
	return netip.AddrPort{}, here && !h.served[to.Port()] && h.hasForeignListener(to) && !h.claims.OfAnother(netnames.TCPPort(to.Port()))
}

// keepPorts forgets the other ports. Precondition: mu is held.
func (h *Hosted) keepPorts(keep func(*port) bool) {
	clear(h.byPort)
	for cookie, p := range h.ports {
		if keep(p) {
			h.byPort[p.virtual] = append(h.byPort[p.virtual], p)
		} else {
			delete(h.ports, cookie)
		}
	}
	h.releasePorts()
}
