package socket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Hosts makes TCP connections of the hosts' own network between the pods of a job.
type Hosts interface {
	// Join returns the caller's end of a new connection with the pod that has the address and asks for
	// the same name. The connection is empty, and only that pod can have its other end.
	Join(ctx context.Context, pod netip.Addr, name string) (fd int, err error)
}

// The room of a promoted connection is the largest send buffer that both hosts permit, as getsockopt
// reports it. A process gets a quarter of that for sending and half for receiving, so that
// everything it can have in flight fits again after it was taken out. That is little under the usual
// limits, so connections are deep (deep.go) where both hosts permit it; their room counts as roomMost.
const (
	roomLeast = 400 << 10 // bytes; the kernel's default permits a little more
	roomMost  = 2 << 20   // bytes; what is in flight must fit the buffers of pods, too
)

// holds returns how many bytes can be written to a connection with that room while the receiver does
// not read. It counts an eighth of room for the receiver, which in fact takes more.
func holds(room int) int { return room + room/8 }

// Keys of the options that a host socket gets for its own sake.
const (
	optSndBuf    = sockopt.SndBuf
	optRcvBuf    = sockopt.RcvBuf
	optNotSent   = "notsent_lowat"
	optKeepAlive = "keepalive"
)

// promotions are the promoted connections of a pod. A nil value has none, and makes none.
type promotions struct {
	sys         *kernel.Sys
	hosts       Hosts
	only        func(pid int) bool // see Over
	room        int                // that this host permits; 0: too little
	receiveMost int                // the largest receive buffer that SO_RCVBUF gives
	most        int                // connections
	hosted      *Hosted            // nil for a pod with a network of its own

	mu       sync.Mutex // guards below, and what changes in a promotion
	byCookie map[uint64]*promotion
	rests    map[netip.Addr]rest
	guarding bool
}

// promotion is the state of a host socket that replaces a socket of the pod.
type promotion struct {
	was            image.TCPEnd // the pod's socket, without its bytes
	local, remote  netip.AddrPort
	origin         uint64      // see classKey; only a restore sets it
	actual         flow        // of a Hosted pod: the real addresses
	relay          *relay      // of a Hosted pod: what the socket leads to; mostly nil
	unpaired       atomic.Bool // see admitLastBytes
	room           int
	deep           bool
	queued         bool           // Queues has the socket, and no process
	ours           map[string]int // options that the program has not set, as getsockopt reports them
	sent, received uint32         // what the kernel had counted before the first byte of the stream

	place int    // socket of the pod that keeps the addresses from being used again; -1 for none
	guard int    // duplicate of the socket; -1 for none
	link  string // what /proc calls the guard
	slots []Slot // where processes had it when they were last frozen

	guardKey uint64 // of a Hosted pod, in place of guard and link: its key in the guardSet
}

// Over returns Streams that can promote the connections held by at least one process that only accepts; nil accepts all.
//
// Expected errors: kernel errors with EMFILE.
func (s *Streams) Over(hosts Hosts, only func(pid int) bool) (*Streams, error) {
	snd, err := permitted(s.sys, s.netns, unix.AF_INET, unix.SO_SNDBUF, roomMost)
	rcv, rcvErr := permitted(s.sys, s.netns, unix.AF_INET, unix.SO_RCVBUF, maxQueue)
	if err := errors.Join(err, rcvErr); err != nil {
		return nil, fmt.Errorf("stream: limits of buffers: %w", err)
	}
	o := *s
	o.promoted = &promotions{
		sys: s.sys, hosts: hosts, only: only, room: min(snd, 2*rcv), receiveMost: rcv, most: promotedMost,
		byCookie: map[uint64]*promotion{}, rests: map[netip.Addr]rest{},
	}
	if o.promoted.room < roomLeast {
		s.log.Warn().Int("size_bytes", o.promoted.room).Msg("no connection is promoted: net.core.wmem_max or rmem_max is too small")
		o.promoted.room = 0
	}
	return &o, nil
}

func (t *promotions) find(cookie uint64) *promotion {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byCookie[cookie]
}

// roomFor returns Mark.Room of a captured end. Only plain connections between pods are
// promoted: open both ways, with nothing that a socket of the host could not be given.
func (t *promotions) roomFor(e *end) int {
	switch {
	case t == nil:
		return 0
	case e.promoted != nil:
		return e.promoted.room
	case e.pinned, e.state() != stateEstablished, e.tcp.Family != unix.AF_INET,
		e.remote.Addr() == e.local.Addr(), e.remote.Addr().IsLoopback(), e.local.Addr().IsLoopback(),
		e.flags&unix.O_ASYNC != 0, e.tcp.Options[sockopt.BufLock] != 0, len(e.tcp.Settings) > 0:
		return 0
	}
	return t.room
}

// Pin keeps a connection from being promoted at this checkpoint. Call it before Marks.
func (set *Set) Pin(cookie uint64) {
	if e := set.byCookie[cookie]; e != nil {
		e.pinned = true
	}
}

// nameAsBefore gives a promoted end the addresses that it has in the network of the pods.
func (e *end) nameAsBefore() {
	if e.promoted == nil {
		return
	}
	e.local, e.tcp.Local = e.promoted.local, e.promoted.was.Local
	if e.tcp.Remote != "" {
		e.remote, e.tcp.Remote = e.promoted.remote, e.promoted.was.Remote
		e.tcp.PeerGone = e.promoted.was.PeerGone // it has no mark, as a new connection may have its addresses
	}
}

// describe converts t, which was read from the host socket, into the description of a pod socket. It
// keeps only the buffer sizes and options that the program has set.
func (p *promotion) describe(t *image.TCPEnd) {
	if p == nil {
		return
	}
	w := &p.was
	t.LocalAlias, t.RemoteAlias = w.LocalAlias, w.RemoteAlias
	t.MSS, t.MaxWindow, t.SndWScale, t.RcvWScale = w.MSS, w.MaxWindow, w.SndWScale, w.RcvWScale
	t.SACK, t.Timestamps, t.Congestion, t.Family = w.SACK, w.Timestamps, w.Congestion, w.Family
	differs := p.deep
	for name, value := range p.ours {
		differs = differs || t.Options[name] == value
	}
	if differs { // ends share the map
		t.Options = maps.Clone(t.Options)
	}
	if p.deep && t.Options[sockopt.BufLock]&unix.SOCK_SNDBUF_LOCK == 0 { // the host has tuned it
		t.Options[optSndBuf] = w.Options[optSndBuf]
	}
	locks := map[string]int{optSndBuf: unix.SOCK_SNDBUF_LOCK, optRcvBuf: unix.SOCK_RCVBUF_LOCK}
	for name, value := range p.ours {
		if t.Options[name] != value {
			continue
		}
		t.Options[name] = w.Options[name]
		if _, known := t.Options[sockopt.BufLock]; known {
			t.Options[sockopt.BufLock] &^= locks[name]
		}
	}
}

// countSent is captureSend for a promoted end.
func (e *end) countSent() error {
	n, err := written(e.sys, e.fd())
	if err = errors.Join(err, e.describeState()); err != nil {
		return err
	}
	if e.tcp.State == stateClose {
		return errEnded
	}
	if e.tcp.Closed = finSent(e.tcp.State); e.tcp.Closed {
		n-- // the FIN itself
	}
	e.writeSeq = n - e.promoted.sent
	e.tcp.SendSeq, e.gotSend = e.writeSeq, true
	return nil
}

// written counts all that was ever written to a socket.
func written(sys *kernel.Sys, fd int) (uint32, error) {
	for range captureTries {
		before, err := sys.TCPInfo(fd)
		if err != nil {
			return 0, err
		}
		queued, err := sys.SockIoctl(fd, unix.SIOCOUTQ)
		if err != nil {
			return 0, err
		}
		after, err := sys.TCPInfo(fd)
		if err != nil || before.Acked == after.Acked {
			return uint32(after.Acked) + uint32(queued), err
		}
	}
	return 0, errors.New("send queue does not hold still")
}

// follow records at which descriptors the frozen processes have the promoted connections, and
// forgets connections that no process has any more.
func (t *promotions) follow(set *Set) error {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.byCookie {
		p.slots = nil
	}
	for _, s := range set.slots {
		if p := t.byCookie[s.Cookie]; p != nil {
			p.slots = append(p.slots, s)
		}
	}
	var errs []error
	wanted := t.hosted.wantsGuard()
	for cookie, p := range t.byCookie {
		if e := set.byCookie[cookie]; e != nil {
			if t.guarding && !t.isGuarded(p) && wanted(p.slots) {
				errs = append(errs, t.guard(p, e.fd()), set.files.Trim())
			}
		} else if p.guard < 0 && !p.queued {
			if t.hosted != nil {
				t.hosted.guards.noteMissing(p.guardKey)
			}
			errs = append(errs, t.drop(&p.place))
			delete(t.byCookie, cookie)
		}
	}
	t.hosted.follow(set)
	return errors.Join(errs...)
}

// drop closes a descriptor of a promotion, if there is one. Precondition: mu is held.
func (t *promotions) drop(fd *int) error {
	was := *fd
	if *fd = -1; was < 0 {
		return nil
	}
	return t.sys.Close(was)
}

// giveUp closes all descriptors kept for the connections. The connections stay known as long as
// processes have them.
func (t *promotions) giveUp() error {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.rests) // pods may be on other hosts from here on
	var errs []error
	if t.hosted != nil {
		errs = append(errs, t.hosted.guards.dropAll())
	}
	for _, p := range t.byCookie {
		errs = append(errs, t.drop(&p.place), t.drop(&p.guard))
	}
	return errors.Join(errs...)
}
