package socket

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/socket/datagram"
)

// Hosted is the table of sockets of a pod that has no network namespace. Processes and records know a socket by its
// virtual addresses, which never change. The kernel knows it by its real ones: that of the present host, and maybe
// another port. Every connection within the job is promoted from its start. Safe for concurrent use.
type Hosted struct {
	*promotions // whose mu guards below
	portTable

	cache *optionCache // see UseHistories

	self    netip.Addr // of the pod
	buffers hostBuffers
	streams *Streams
	finder  kernel.TCPFinder
	syn     uint32 // what the kernel counts as sent by a client that has only connected
	guards  *guardSet
	udp     *datagram.Relay

	host    netip.Addr        // for which self stands
	dialed  map[flow]*dialing // by the real addresses
	flows   map[flow]bool     // virtual addresses that connections have, or have had lately
	sweepAt int               // the size of byCookie

	meetings sync.Map // name -> chan int; see join
}

// dialing is a connection that this pod has begun.
type dialing struct {
	Caller
	cookie  uint64
	vouched bool
}

// Caller is what a pod says of a connection that it has made.
type Caller struct {
	From, To netip.AddrPort // virtual
}

// OnHost returns Streams for a pod with the address self, in the network of its host, and their table. processes lists
// the pod's processes; only the connections of those that guarded accepts get guards. At must follow.
//
// Expected errors: kernel errors.
func (s *Streams) OnHost(self netip.Addr, hosts Hosts, processes func() []int, guarded func(pid int) bool) (*Streams, *Hosted, error) {
	o, err := s.Over(hosts, guarded)
	if err != nil {
		return nil, nil, err
	}
	h := &Hosted{
		promotions: o.promoted, streams: o, self: self, sweepAt: sweepLeast,
		guards:    &guardSet{processes: processes, wanted: guarded, store: fdstore.New(s.sys)},
		portTable: newPortTable(self),
		dialed:    map[flow]*dialing{}, flows: map[flow]bool{}, udp: datagram.New(s.sys, self),
	}
	if h.buffers, err = readHostBuffers(s.sys); err != nil {
		return nil, nil, fmt.Errorf("stream: limits of buffers: %w", err)
	}
	client, server, err := loopbackPair(s.sys, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("stream: try a connection: %w", err)
	}
	h.syn, err = written(s.sys, client)
	h.hosted = h
	return o, h, errors.Join(err, s.sys.Close(client), s.sys.Close(server))
}

// onHost returns nil for a pod with a network of its own.
func (t *promotions) onHost() *Hosted {
	if t == nil {
		return nil
	}
	return t.hosted
}

// At sets the address of the host.
func (h *Hosted) At(host netip.Addr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.host = host
}

// Dial begins a connection to the real address of a listener of the job, whose virtual address is to. guarded says whether
// the function of that name accepts the caller.
//
// Expected errors: those of connect(2), with EINPROGRESS even if the socket blocks.
func (h *Hosted) Dial(fd int, to, at netip.AddrPort, guarded bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	result := h.dial(fd, at)
	if result != nil && !errors.Is(result, unix.EINPROGRESS) {
		return result
	}
	local, cookie, err := h.identify(fd)
	if err != nil {
		return err
	}
	from := h.source(cookie, local, to)
	d := &dialing{Caller: Caller{From: from, To: to}, cookie: cookie}
	p, err := h.enter(fd, flow{from, to}, flow{local, at}, h.syn)
	if err != nil {
		return errors.Join(err, h.sys.Disconnect(fd))
	}
	if h.dialed[flow{local, at}] = d; guarded {
		_ = h.guard(p, fd) // the next checkpoint tries again
	}
	return result
}

// dial connects from the host's address, by which the other pod knows whom to ask.
func (h *Hosted) dial(fd int, at netip.AddrPort) (err error) {
	local, _, err := h.identify(fd)
	if err != nil {
		return err
	}
	if local.Port() == 0 && local.Addr().IsUnspecified() && !at.Addr().IsLoopback() {
		was, _ := h.sys.SockInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT) // else setting it fails, too
		err := errors.Join(h.sys.SetSockInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1),
			h.bindTo(fd, netip.AddrPortFrom(h.host, 0)), h.sys.SetSockInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, was))
		if err != nil {
			return err
		}
	}
	return BeginConnect(h.sys, fd, at)
}

// BeginConnect is connect(2) as if the socket did not block.
func BeginConnect(sys *kernel.Sys, fd int, to netip.AddrPort) error {
	family, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	flags, flagsErr := sys.FileFlags(fd)
	if err := errors.Join(err, flagsErr); err != nil {
		return err
	}
	if flags&unix.O_NONBLOCK == 0 {
		defer sys.SetFileFlags(fd, flags) //nolint:errcheck // it is open
		if err := sys.SetFileFlags(fd, flags|unix.O_NONBLOCK); err != nil {
			return err
		}
	}
	return sys.Connect(fd, kernel.Sockaddr(family, to))
}

// Vouch says whether this pod has made the connection with these real addresses. Another user may have got the port of an
// earlier one, so the kernel is asked too.
func (h *Hosted) Vouch(from, to netip.AddrPort) (c Caller, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	d := h.dialed[flow{from, to}]
	if d == nil {
		return c, false
	}
	found, err := h.lookUp(flow{from, to})
	gone := errors.Is(err, unix.ENOENT) || err == nil && found.State == stateListen
	ok = err == nil && found.Cookie == d.cookie && found.State != stateSynSent || gone && !d.vouched // a client may send and close long before it is accepted
	d.vouched = d.vouched || ok
	return d.Caller, ok
}

func (h *Hosted) lookUp(f flow) (kernel.TCPFound, error) {
	return h.finder.Lookup(tuple(familyOf(f.local), f.local, f.remote))
}

// Accepted enters a connection for which a pod has vouched. from and to are its real addresses.
func (h *Hosted) Accepted(fd int, from, to netip.AddrPort, c Caller, guarded bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	p, err := h.enter(fd, flow{c.To, c.From}, flow{to, from}, 0)
	if err == nil && guarded {
		_ = h.guard(p, fd) // as in Dial
	}
	return err
}

// sweepLeast is the number of connections from which those that have ended are forgotten between checkpoints.
const sweepLeast = 4096

func (h *Hosted) add(cookie uint64, p *promotion) {
	if len(h.byCookie) >= h.sweepAt {
		maps.DeleteFunc(h.byCookie, func(cookie uint64, p *promotion) bool {
			found, err := h.lookUp(p.actual)
			return errors.Is(err, unix.ENOENT) || err == nil && (found.Cookie != cookie || found.Ino == 0)
		})
		h.prune()
	}
	h.byCookie[cookie], h.flows[flow{p.local, p.remote}] = p, true
}

// prune forgets what belongs to connections that byCookie no longer has.
func (h *Hosted) prune() {
	clear(h.flows)
	for _, p := range h.byCookie {
		h.flows[flow{p.local, p.remote}] = true
	}
	maps.DeleteFunc(h.dialed, func(_ flow, d *dialing) bool { return d.vouched && h.byCookie[d.cookie] == nil })
	h.sweepAt = sweepLeast + 2*len(h.byCookie)
}

// follow forgets the sockets that no frozen process has. h may be nil. Precondition: mu is held.
func (h *Hosted) follow(set *Set) {
	if h == nil {
		return
	}
	h.prune()
	h.keepPorts(func(p *port) bool { return set.byCookie[p.cookie] != nil })
}
