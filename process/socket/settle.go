package socket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// ErrTorn says that connections were left half-way between two states. The processes must not
// go on before the whole job has gone back to an epoch.
var ErrTorn = errors.New("connections to another pod are torn")

// Settling says how Settle works.
type Settling struct {
	Name    string // of this checkpoint: the same in all pods, and never reused
	Promote bool   // connections may be promoted: the same in all pods

	// Replace installs our sockets at all descriptors of the sockets that they replace. The map is
	// keyed by the identities of the old sockets.
	Replace func(ctx context.Context, sockets map[uint64]int) error
}

// Bounds of Settle. meeting and agreed count the time without progress.
const (
	joining  = 2 * time.Second  // for new connections; those that take longer wait for the next checkpoint
	meeting  = 3 * time.Second  // until both pods have agreed, the above included
	agreed   = 30 * time.Second // for all that they have agreed to
	lastWord = time.Second      // of agreed, after the context has ended: stopping half-way tears the pod
)

// move is a connection whose bytes in flight are written again: into a new connection of
// the hosts, or into itself when it is promoted already.
type move struct {
	*end
	mine, peer Mark
	recorded   *image.TCPEnd
	name       string     // the same at both ends
	to         *promotion // of a new connection
	host       int        // the socket of the host; -1 while there is none

	restores *socket // of a Hosted pod: the end is that of a record, and has no marks
}

// side is the party of a talk. The connections within a Hosted pod have two, one for the end with the higher address.
type side struct {
	pod    netip.Addr
	higher bool
}

// introduce names the move, and returns with whom it is carried out. h may be nil.
func (m *move) introduce(h *Hosted) side {
	m.name = min(m.tcp.Local, m.tcp.Remote) + "-" + max(m.tcp.Local, m.tcp.Remote)
	if h.isSelf(m.remote.Addr()) {
		return side{h.self, m.tcp.Local > m.tcp.Remote}
	}
	return side{pod: m.remote.Addr()}
}

// Settle does the work that needs the other pods: it completes rec with the bytes of promoted
// connections that CaptureRecv could not copy, and promotes other connections. peers are the marks
// that Pair returned for this pod. It returns how many of the pod's connections are promoted
// afterwards. Pods that have nothing to settle exchange no messages.
//
// Precondition: rec is the Record of set, and not trimmed; the processes are still frozen.
// Expected errors: *Refusal, when rec is not complete and everything is as it was; ErrTorn.
func (set *Set) Settle(ctx context.Context, rec *Record, peers []Mark, how Settling) (promoted int, err error) {
	if set.streams.promoted == nil {
		return 0, nil
	}
	all, err := set.moves(rec, peers, how.Promote)
	if err != nil {
		return 0, fmt.Errorf("stream: settle: %w", err)
	}
	if set.streams.promoted.hosted != nil {
		return set.countPromoted(), set.settleHosted(ctx, rec, all, how)
	}
	var talks []*talk
	for with, moves := range all {
		promotes := slices.ContainsFunc(moves, func(m *move) bool { return m.promoted == nil })
		talks = append(talks, &talk{set: set, pod: with.pod, name: how.Name, moves: moves, promotes: promotes})
	}
	bound, cancel := outlast(ctx)
	defer cancel()
	errs := make([]error, len(talks))
	var wg sync.WaitGroup
	for i, t := range talks {
		wg.Go(func() { errs[i] = t.run(ctx, bound) })
	}
	wg.Wait()
	var fresh []*move
	worked := map[netip.Addr]bool{}
	for _, t := range talks {
		set.made = append(set.made, t.made...)
		made := slices.DeleteFunc(t.moves, func(m *move) bool { return m.to == nil })
		if fresh = append(fresh, made...); t.promotes {
			worked[t.pod] = len(made) > 0
		}
	}
	set.streams.promoted.tried(worked)
	if err = errors.Join(errs...); errors.Is(err, ErrTorn) {
		return 0, err
	}
	alone, stop := progress.WithTimeout(context.WithoutCancel(ctx), agreed) // depends on no other pod
	defer stop()
	if err := set.replace(alone, fresh, how); err != nil {
		return 0, fmt.Errorf("stream: %w: %w", ErrTorn, err)
	}
	return set.countPromoted() + len(fresh), err
}

func (set *Set) countPromoted() int {
	return len(where(set.ends, func(e *end) bool { return e.promoted != nil && e.connected() }))
}

// outlast returns the context for the work that the pods have agreed on.
func outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	bound, cancel := progress.WithTimeout(context.WithoutCancel(ctx), agreed)
	off := context.AfterFunc(ctx, func() {
		_ = sleep(bound, lastWord) // else it has ended
		cancel()
	})
	return bound, func() {
		off()
		cancel()
	}
}

// moves lists what has to be settled, by the address of the other pod, which computes the same list.
func (set *Set) moves(rec *Record, peers []Mark, promote bool) (map[side][]*move, error) {
	others, recorded := byOurFlow(peers), rec.byCookie()
	out := map[side][]*move{}
	for _, e := range set.ends {
		peer, paired := others[e.flow()]
		if !paired || e.tcp.PeerGone {
			continue
		}
		m := &move{end: e, mine: set.mark(e), peer: peer, recorded: recorded[e.tcp.Cookie], host: -1}
		switch {
		case overflows(m.mine, peer) || overflows(peer, m.mine):
			if m.mine.Hosted { // it is borrowed with its batch
				break
			}
			if m.host = e.fd(); m.host < 0 {
				return nil, set.files.Trim()
			}
		case m.mine.Promoted, !promote, m.room() == 0, !m.fits(true) && !m.fits(false):
			continue
		}
		with := m.introduce(set.streams.promoted.hosted)
		out[with] = append(out[with], m)
	}
	return out, nil
}

func (m *move) room() int { return min(m.mine.Room, m.peer.Room) }

// fits reports whether a new connection, deep or not, holds the bytes in flight.
func (m *move) fits(deep bool) bool {
	most := holds(m.room())
	if deep {
		most = deepHolds
	}
	return max(inFlight(m.mine, m.peer), inFlight(m.peer, m.mine)) <= most
}

// promotion returns the state of the host socket, new or not.
func (m *move) promotion() *promotion { return cmp.Or(m.to, m.promoted) }

// keptAlive returns the options that keep firewalls from forgetting an idle connection, unless the program has
// its own. They outlast longer outages than a connection with bytes in flight does.
func keptAlive(options map[string]int) map[string]int {
	if options[optKeepAlive] != 0 || options["user_timeout"] != 0 {
		return map[string]int{}
	}
	return map[string]int{optKeepAlive: 1, "keepidle": 120, "keepintvl": 120, "keepcnt": 127}
}

// adopt prepares a new connection of the hosts to replace m's.
func (m *move) adopt(fd int) error {
	if family, err := m.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); err != nil || family != unix.AF_INET {
		return errors.Join(err, unix.EAFNOSUPPORT)
	}
	o, room := options(m.sys, fd, unix.AF_INET, stateEstablished), m.room()
	want := m.tcp.SocketOptions
	want.Options = maps.Clone(want.Options)
	ours := keptAlive(want.Options)
	maps.Copy(ours, bounded(room))
	// The socket may have the daemon's port, and outlive its pod. Without this, no daemon could listen there meanwhile.
	ours[sockopt.ReuseAddr] = 1
	maps.Copy(want.Options, ours)
	err := errors.Join(o.All(want), o.Number(sockopt.Cork, want.Options[sockopt.Cork]), m.sys.SetFileFlags(fd, m.flags),
		boundBuffers(m.sys, fd, room))
	sent, sentErr := written(m.sys, fd)
	info, infoErr := m.sys.TCPInfo(fd)
	if err := errors.Join(err, sentErr, infoErr); err != nil {
		return err
	}
	if info.State != stateEstablished {
		return unix.ENOTCONN
	}
	m.host = fd
	m.to = &promotion{
		was: m.tcp, local: m.local, remote: m.remote, room: room, ours: ours,
		sent: sent, received: uint32(info.Received), place: -1, guard: -1,
	}
	m.to.was.Send, m.to.was.Recv = nil, nil
	return nil
}

// waitsForTimer is the number of polls without a byte after which the sender is taken to wait for one of TCP's timers.
const waitsForTimer = 50

// takeOut returns the bytes that the peer has to write again and has no copy of.
func (m *move) takeOut(ctx context.Context) ([]byte, error) {
	if m.to != nil {
		return m.tcp.Recv, nil
	}
	if !overflows(m.peer, m.mine) {
		return nil, nil
	}
	all := make([]byte, inFlight(m.peer, m.mine))
	for rest, waits := all, 0; len(rest) > 0; {
		n, _, err := m.sys.Receive(m.fd(), rest)
		if rest = rest[n:]; n == 0 && err == nil {
			_, err = m.sys.Poll(m.fd(), unix.POLLIN, 2) // SO_RCVLOWAT may keep poll from reporting the bytes
			if waits++; waits == waitsForTimer && m.mine.Hosted && err == nil {
				err = coverWindow(m.sys, m.fd(), 2*firstWindow)
			}
			err = errors.Join(err, context.Cause(ctx))
		} else {
			waits = 0
		}
		if err != nil {
			return nil, fmt.Errorf("%d of %d bytes taken out: %w", len(all)-len(rest), len(all), err)
		}
	}
	return all, nil
}

// again returns the bytes in flight that are to be written again; back is what takeOut has returned to the peer.
func (m *move) again(back []byte) ([]byte, error) {
	switch {
	case m.to != nil:
		missing := int(m.mine.WriteSeq - m.peer.RcvNxt)
		back = slices.Concat(back, m.tcp.Send[len(m.tcp.Send)-missing:])
	case overflows(m.mine, m.peer):
		m.recorded.Send, m.recorded.SendSeq = back, m.writeSeq-uint32(len(back))
	default:
		return nil, nil
	}
	if want := inFlight(m.mine, m.peer); len(back) != want {
		return nil, fmt.Errorf("%d bytes to write again, but %d were in flight", len(back), want)
	}
	return back, nil
}

// putBack writes bytes into a connection that is not deep.
func (m *move) putBack(ctx context.Context, back []byte) error {
	if len(back) == 0 {
		return nil
	}
	restore, err := makeRoom(m.sys, m.host, m.room())
	if err != nil {
		return err
	}
	_, err = sendAll(ctx, m.sys, m.host, back)
	return errors.Join(err, restore())
}

// makeRoom enlarges the send buffer of a host socket to room bytes, until restore is called.
func makeRoom(sys *kernel.Sys, fd, room int) (restore func() error, err error) {
	set := func(size, lowat int) error {
		return errors.Join(sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, size/2),
			sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, lowat))
	}
	size, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF)
	lowat, lowatErr := sys.SockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT)
	if err := errors.Join(err, lowatErr); err != nil {
		return nil, err
	}
	return func() error { return set(size, lowat) }, set(max(size, room), math.MaxInt32)
}

// replace gives the processes the new connections in the place of the old ones.
func (set *Set) replace(ctx context.Context, moves []*move, how Settling) error {
	if len(moves) == 0 {
		return nil
	}
	t, sockets, byOld := set.streams.promoted, map[uint64]int{}, map[uint64]*promotion{}
	t.mu.Lock() // or Closed would see guards that no process has yet
	defer t.mu.Unlock()
	for _, m := range moves {
		cookie, err := m.sys.SockCookie(m.host)
		if err != nil {
			return err
		}
		t.byCookie[cookie], sockets[m.tcp.Cookie], byOld[m.tcp.Cookie] = m.to, m.host, m.to
		if err := errors.Join(t.guard(m.to, m.host), m.holdPlace()); err != nil {
			return fmt.Errorf("%s: %w", m.end.name(), err)
		}
	}
	for _, s := range set.slots {
		if p := byOld[s.Cookie]; p != nil {
			p.slots = append(p.slots, s)
		}
	}
	return how.Replace(ctx, sockets)
}

// holdPlace takes the old socket out of the set. The socket loses its bytes and no longer sends or
// receives. It only keeps a new connection from getting the addresses that identify m in records.
func (m *move) holdPlace() error {
	fd, err := unix.FcntlInt(uintptr(m.fd()), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	m.to.place = fd
	if err := errors.Join(m.file.Close(), m.sys.TCPDropAll(fd), silence(m.sys, fd), m.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 0)); err != nil {
		return err
	}
	if err := m.sys.Bind(fd, kernel.Sockaddr(unix.AF_INET, m.local)); err != nil && !errors.Is(err, unix.EINVAL) { // it still has its port
		return err
	}
	return m.sys.Connect(fd, kernel.Sockaddr(unix.AF_INET, m.remote))
}

// bounded returns the sizes that boundBuffers gives, as getsockopt reports them.
func bounded(room int) map[string]int {
	return map[string]int{sockopt.SndBuf: room / 8 * 2, sockopt.RcvBuf: room / 4 * 2} // the kernel doubles what is set
}

// boundBuffers sets even sizes that happen to be right, so that the kernel does not tune them. The window does not follow
// by itself.
func boundBuffers(sys *kernel.Sys, fd, room int) error {
	return errors.Join(sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, room/8), sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, room/4),
		sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, room/2))
}
