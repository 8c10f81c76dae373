package socket

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// labHosts stands for the hosts of two pods: connections over the loopback of a namespace
// that is neither's.
type labHosts struct {
	t     testing.TB
	stage *stage
	ln    int

	mu      sync.Mutex // guards below, and the stage
	waiting map[string]int
	refuse  func(name string) bool // nil: none
	joined  func()                 // is told of every call; nil for nobody
}

// promoting lets the parties promote their connections, with so much room; 0 for what this
// machine permits.
func promoting(t testing.TB, room int, ps []*party) *labHosts {
	t.Helper()
	hosts := &labHosts{t: t, stage: newStage(t), waiting: map[string]int{}}
	hosts.stage.ns.sysctl(t, "ipv4/tcp_wmem", "4096 16384 4194304") // as on hosts
	hosts.stage.ns.sysctl(t, "ipv4/tcp_rmem", "4096 131072 6291456")
	hosts.ln = hosts.stage.listener()
	for _, p := range ps {
		hosts.serve(p, room)
	}
	return hosts
}

func (h *labHosts) serve(p *party, room int) {
	s, err := p.s.Over(h, nil)
	must(h.t, err)
	if p.s = s; room > 0 {
		s.promoted.room, s.promoted.receiveMost = min(room, s.promoted.room), min(room, s.promoted.receiveMost)
	}
	h.t.Cleanup(func() { must(h.t, s.promoted.giveUp()) })
}

// shallow keeps the receive buffers of the hosts from growing, so that no connection is deep.
func (h *labHosts) shallow() { h.stage.ns.sysctl(h.t, "ipv4/tcp_rmem", "4096 131072 1048576") }

// Join implements Hosts.
func (h *labHosts) Join(_ context.Context, _ netip.Addr, name string) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.joined != nil {
		h.joined()
	}
	if fd, ok := h.waiting[name]; ok {
		delete(h.waiting, name)
		delete(h.stage.open, fd)
		return fd, nil
	}
	if h.refuse != nil && h.refuse(name) {
		return -1, unix.ECONNREFUSED
	}
	a, b := h.stage.pair(h.ln)
	delete(h.stage.open, a)
	h.waiting[name] = b
	return a, nil
}

var checkpoints atomic.Int64 //nolint:gochecknoglobals // for names that no checkpoint had

// settleAll returns the records of captured parties, if all could complete theirs.
func settleAll(t testing.TB, ps []*party, peers map[job.PodIndex][]Mark) (recs []*Record, ok bool) {
	t.Helper()
	name, ctx := strconv.FormatInt(checkpoints.Add(1), 10), testCtx(t)
	var wg sync.WaitGroup
	for _, p := range ps {
		rec, err := p.live.Record()
		must(t, err)
		if recs, p.settled = append(recs, rec), nil; p.absent {
			continue
		}
		how := Settling{Name: name, Promote: true, Replace: p.replacer()}
		wg.Go(func() { p.promoted, p.settled = p.live.Settle(ctx, rec, peers[p.pod], how) })
	}
	wg.Wait()
	ok = true
	for _, p := range ps {
		if p.settled != nil {
			t.Logf("round given up: %v", p.settled)
		}
		ok = ok && p.settled == nil && !p.absent
	}
	return recs, ok
}

// replacer does for a party what package pause does.
func (p *party) replacer() func(context.Context, map[uint64]int) error {
	epolls := p.epolls()
	return func(ctx context.Context, sockets map[uint64]int) error {
		var items []Item
		for _, s := range p.live.Slots() {
			if fd, ok := sockets[s.Cookie]; ok {
				items = append(items, Item{FD: s.FD, CloExec: closesOnExec(p.pid(), s.FD), File: fdstore.Lent(fd), Epoll: epolls[s.FD]})
			}
		}
		return Install(ctx, p.fz, fdstore.New(nil), items)
	}
}

// heldAt is the descriptor at which an idle party has its end of a connection.
const heldAt = 10

// idlePair returns two frozen parties that do nothing with the connection between them: the
// test does.
func idlePair(t *testing.T, room int, hook kernel.Hook) ([]*party, *labHosts) {
	t.Helper()
	_, a, b := twoPods(t)
	sys := kernel.New(nil)
	sock := func(ns *netns) int {
		fd, err := sys.Socket(int(ns.file.Fd()), unix.AF_INET)
		must(t, err)
		return fd
	}
	ln, near, to := sock(b), sock(a), kernel.Sockaddr(unix.AF_INET, netip.MustParseAddrPort(b.ip+":7000"))
	must(t, errors.Join(sys.Bind(ln, to), sys.Listen(ln, 1), sys.Connect(near, to)))
	far, _, err := unix.Accept4(ln, unix.SOCK_CLOEXEC)
	must(t, errors.Join(err, unix.Close(ln)))
	var ps []*party
	for i, ns := range []*netns{a, b} {
		prog := startArgs(t, ns, []string{"/bin/sleep", "600"}, false)
		waitHeld(t, prog)
		prog.freeze()
		fd := []int{near, far}[i]
		must(t, errors.Join(Install(testCtx(t), prog.fz, fdstore.New(nil), []Item{{FD: heldAt, File: fdstore.Lent(fd)}}), unix.Close(fd)))
		ps = append(ps, &party{program: prog, pod: job.PodIndex(i), s: ns.streams(t, hook), soul: &soul{}})
		hook = nil // of the first one
	}
	return ps, promoting(t, room, ps)
}

// with calls fn with the socket that an idle party has now.
func (p *party) with(fn func(fd int)) {
	p.t.Helper()
	sys := kernel.New(nil)
	pidfd, err := sys.PidfdOpen(p.pid())
	must(p.t, err)
	fd, err := sys.PidfdGetfd(pidfd, p.pid(), heldAt)
	must(p.t, errors.Join(err, unix.Close(pidfd)))
	defer func() { must(p.t, unix.Close(fd)) }()
	fn(fd)
}

// counting returns n bytes from a place in a stream that does not repeat itself.
func counting(from, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		at := from + i
		b[i] = byte(at + at>>8*3 + at>>16*5)
	}
	return b
}

// fill writes on from a place in the stream, up to n bytes or until the socket has taken none
// for a while, and returns the new place.
func (p *party) fill(from, n int) (to int) {
	p.t.Helper()
	to = from
	p.with(func(fd int) {
		sys := kernel.New(nil)
		for waited := false; to < from+n; {
			sent, err := sys.Send(fd, counting(to, min(from+n-to, 64<<10)))
			must(p.t, err)
			if to += sent; sent == 0 && waited {
				return
			}
			if waited = sent == 0; waited {
				_, err = sys.Poll(fd, unix.POLLOUT, 100)
				must(p.t, err)
			}
		}
	})
	return to
}

// reads expects the stream between two places, and then nothing, or its end.
func (p *party) reads(from, to int, end bool) {
	p.t.Helper()
	p.with(func(fd int) {
		buf := make([]byte, 256<<10)
		for from < to {
			n, err := receive(fd, buf[:min(len(buf), to-from)])
			if err != nil || n == 0 || string(buf[:n]) != string(counting(from, n)) {
				p.t.Fatalf("pod %d reads %d bytes at %d of %d: wrong, or %v", p.pod, n, from, to, err)
			}
			from += n
		}
		if end {
			(&stage{t: p.t}).expectEnd(fd)
		} else if n, ok, err := kernel.New(nil).Receive(fd, buf); ok || err != nil {
			p.t.Fatalf("pod %d reads %d bytes behind the last one: %v", p.pod, n, err)
		}
	})
}

// onHost reports whether an idle party's socket is one of the hosts.
func (p *party) onHost() (is bool) {
	p.t.Helper()
	p.with(func(fd int) {
		sys := kernel.New(nil)
		local, err := kernel.AddrOf(sys.SockName(fd))
		must(p.t, err)
		remote, err := kernel.AddrOf(sys.PeerName(fd))
		is = err == nil && local.Addr() == remote.Addr()
	})
	return is
}

// rollBack puts the sockets of frozen parties back to their newest checkpoint.
func rollBack(ps []*party, gen uint64) {
	for _, p := range ps {
		p.restore(gen, false)
	}
	for _, p := range ps {
		p.release()
	}
}

// Slots lists which descriptors are sockets of the set.
func (set *Set) Slots() []Slot {
	slots := slices.Clone(set.slots)
	for i, s := range slots {
		info, err := procfs.ReadFDInfo(s.PID, s.FD)
		slots[i].CloExec = err == nil && info.Flags&unix.O_CLOEXEC != 0
	}
	return slots
}
