package socket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/socket/datagram"
)

// Hosted is the table of sockets of a pod. Processes and records know a socket by its virtual addresses, which never
// change. The kernel knows it by its real ones: that of the present host, and maybe another port. Safe for concurrent use.
type Hosted struct {
	sys      *kernel.Sys
	hosts    Hosts
	cache    *optionCache // see UseHistories
	self     netip.Addr   // of the pod
	buffers  hostBuffers
	streams  *Streams
	finder   kernel.TCPFinder
	syn      uint32 // what the kernel counts as sent by a client that has only connected
	guards   *guardSet
	udp      *datagram.Relay
	meetings sync.Map // name -> chan int; see join

	mu sync.Mutex // guards below, and what changes in a jobConn
	portTable
	host     netip.Addr // for which self stands
	byCookie map[uint64]*jobConn
	dialed   map[flow]*dialing // by the real addresses
	flows    map[flow]bool     // virtual addresses that connections have, or have had lately
	sweepAt  int               // the size of byCookie
	guarding bool
}

// Hosts makes TCP connections between the pods of a job, through the daemons' ports.
type Hosts interface {
	// Join returns the caller's end of a new connection with the pod that has the address and asks for
	// the same name. The connection is empty, and only that pod can have its other end.
	Join(ctx context.Context, pod netip.Addr, name string) (fd int, err error)
}

// PodConfig describes a pod to NewHosted.
type PodConfig struct {
	Sys       *kernel.Sys
	Self      netip.Addr
	Hosts     Hosts
	Processes func() []int       // lists those of the pod
	Guarded   func(pid int) bool // only the connections of these processes get guards
	Log       zerolog.Logger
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

// NewHosted returns the table of a pod's sockets. At must follow.
//
// Expected errors: kernel errors.
func NewHosted(cfg PodConfig) (h *Hosted, err error) {
	sys := cfg.Sys
	h = &Hosted{
		sys: sys, hosts: cfg.Hosts, streams: newStreams(sys, cfg.Log), self: cfg.Self, sweepAt: sweepLeast,
		guards:    &guardSet{processes: cfg.Processes, wanted: cfg.Guarded, store: fdstore.New(sys)},
		portTable: newPortTable(cfg.Self), udp: datagram.New(sys, cfg.Self),
		byCookie: map[uint64]*jobConn{}, dialed: map[flow]*dialing{}, flows: map[flow]bool{},
	}
	if h.buffers, err = readHostBuffers(sys); err != nil {
		return nil, fmt.Errorf("stream: limits of buffers: %w", err)
	}
	client, server, err := loopbackPair(sys, 0)
	if err != nil {
		return nil, fmt.Errorf("stream: try a connection: %w", err)
	}
	h.syn, err = written(sys, client)
	h.streams.hosted = h
	return h, errors.Join(err, sys.Close(client), sys.Close(server))
}

// Streams returns what captures and restores the pod's connections.
func (h *Hosted) Streams() *Streams { return h.streams }

// At sets the address of the host.
func (h *Hosted) At(host netip.Addr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.host = host
	h.udp.At(host)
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

func (h *Hosted) add(cookie uint64, p *jobConn) {
	if len(h.byCookie) >= h.sweepAt {
		maps.DeleteFunc(h.byCookie, func(cookie uint64, p *jobConn) bool {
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

// find returns nil for a socket that is not connected within the job. h may be nil.
func (h *Hosted) find(cookie uint64) *jobConn {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byCookie[cookie]
}

// follow guards the connections of the frozen processes, and forgets the sockets that none of them has.
func (h *Hosted) follow(set *Set) (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	wanted := map[int]bool{} // by process
	for _, s := range set.slots {
		c := h.byCookie[s.Cookie]
		if !h.guarding || c == nil || h.guards.has(c.guardKey) {
			continue
		}
		if _, known := wanted[s.PID]; !known {
			wanted[s.PID] = h.guards.wanted(s.PID)
		}
		if wanted[s.PID] {
			err = errors.Join(err, h.guard(c, set.byCookie[s.Cookie].fd()), set.files.Trim())
		}
	}
	for cookie, c := range h.byCookie {
		if set.byCookie[cookie] == nil && !c.queued {
			h.guards.noteMissing(c.guardKey)
			delete(h.byCookie, cookie)
		}
	}
	h.prune()
	h.keepPorts(func(p *port) bool { return set.byCookie[p.cookie] != nil })
	return err
}
