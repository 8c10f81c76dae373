package socket

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
	"github.com/lampause/lampause/test/tier"
)

// defaultRoom is what the kernel's default of net.core.wmem_max has been for long.
const defaultRoom = 2 * 212992

const endless = 1 << 30

func mustCheckpoint(t *testing.T, ps []*party, promoted int) {
	t.Helper()
	if !checkpoint(t, ps) {
		t.Fatal("no checkpoint")
	}
	for _, p := range ps {
		if p.promoted != promoted {
			t.Fatalf("pod %d has %d promoted connections, want %d", p.pod, p.promoted, promoted)
		}
	}
}

// TestPromotedUnderLoad has programs check their streams while these are promoted, captured,
// taken back to the pods' network and promoted again.
func TestPromotedUnderLoad(t *testing.T) {
	tier.Engine(t)
	bin := buildC(t, "duplex", "-static")
	for name, d := range stories() {
		t.Run(name, func(t *testing.T) {
			_, a, b := twoPods(t)
			buffers := func(sizes string) {
				for _, ns := range []*netns{a, b} {
					ns.sysctl(t, "ipv4/tcp_wmem", sizes)
					ns.sysctl(t, "ipv4/tcp_rmem", sizes)
				}
			}
			buffers("4096 150000 150000") // or they are never empty enough to be promoted
			ps := pairOf(t, bin, a, b, d)
			buffers("4096 4194304 4194304")
			promoting(t, 0, ps)
			most := 0
			for round := range tier.Pick[uint64](12, 6) {
				pause(10 * time.Millisecond)
				freezeAll(ps)
				if round%4 == 3 && ps[0].soul != nil {
					rollBack(ps, round)
					for _, p := range ps {
						p.load(p.soul)
					}
				}
				if checkpoint(t, ps) {
					most = max(most, ps[0].promoted)
					ps[0].soul, ps[1].soul = ps[0].save(), ps[1].save()
				}
				if err := errors.Join(ps[0].settled, ps[1].settled); errors.Is(err, ErrTorn) {
					t.Fatal(err)
				}
				thawAll(ps)
			}
			for _, p := range ps {
				p.wait()
			}
			t.Logf("up to %d of %d connections promoted", most, d.conns)
		})
	}
}

// TestPromotedAndFull captures a promoted connection again and again whose buffers are full both
// ways, and get fuller if they can.
func TestPromotedAndFull(t *testing.T) {
	for _, c := range []struct {
		room    int
		shallow bool
	}{{defaultRoom, true}, {defaultRoom, false}, {roomMost, true}, {roomMost, false}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			ps, hosts := idlePair(t, c.room, nil)
			if c.shallow {
				hosts.shallow()
			}
			sent := []int{ps[0].fill(0, 300000), ps[1].fill(0, 7)}
			for round := range 4 {
				mustCheckpoint(t, ps, 1)
				if got := ps[0].rec.Bytes() + ps[1].rec.Bytes(); got != int64(sent[0]+sent[1]) {
					t.Fatalf("%d bytes captured of %v", got, sent)
				}
				if round > 0 && len(ps[0].rec.Ends[0].TCP.Send) == 0 {
					t.Fatal("all bytes had room at their receiver")
				}
				if round < 3 {
					sent = []int{ps[0].fill(sent[0], endless), ps[1].fill(sent[1], endless)}
				}
			}
			for gen, onHost := range []bool{true, false} {
				if ps[0].onHost() != onHost || ps[1].onHost() != onHost {
					t.Fatalf("after %d rollbacks the connection is in the wrong network", gen)
				}
				ps[1].reads(0, sent[0], false)
				ps[0].reads(0, sent[1], false)
				ps[0].fill(sent[0], 1000) // the abandoned future
				rollBack(ps, uint64(gen))
			}
			ps[1].reads(0, sent[0], false)
			ps[0].reads(0, sent[1], false)
			mustCheckpoint(t, ps, 1)
		})
	}
}

// TestPromotedKeepsOptions: on the host, and when it is back.
func TestPromotedKeepsOptions(t *testing.T) {
	ps, _ := idlePair(t, 0, nil)
	sys := kernel.New(nil)
	look := func() (o map[string]int) {
		ps[0].with(func(fd int) {
			all, _, err := options(sys, fd, unix.AF_INET, stateEstablished).Read()
			must(t, err)
			o = all.Options
			o["flags"], err = sys.FileFlags(fd)
			must(t, err)
		})
		delete(o, "quickack") // the kernel changes it
		return o
	}
	ps[0].with(func(fd int) {
		must(t, errors.Join(sys.SetFileFlags(fd, unix.O_NONBLOCK), sys.SetSockTimeout(fd, unix.SO_RCVTIMEO, 4e6),
			sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1), sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
			sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 4096), sys.SetSockInt(fd, unix.IPPROTO_IP, unix.IP_TOS, 16)))
	})
	want := look()
	mustCheckpoint(t, ps, 1)
	got := look()
	if got[sockopt.ReuseAddr] != 1 {
		t.Error("the connection would keep the next daemon from its port")
	}
	for _, name := range []string{sockopt.SndBuf, sockopt.RcvBuf, sockopt.BufLock, sockopt.ReuseAddr} {
		if _, known := want[name]; known {
			got[name] = want[name]
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("promoted:\n%v, want\n%v", got, want)
	}
	mustCheckpoint(t, ps, 1)
	rollBack(ps, 1)
	if got := look(); !maps.Equal(got, want) {
		t.Errorf("back:\n%v, want\n%v", got, want)
	}
}

// TestPromotedHidesItsOptions: those that a host socket has for its own sake are not in a checkpoint.
func TestPromotedHidesItsOptions(t *testing.T) {
	ps, _ := idlePair(t, defaultRoom, nil)
	recorded := func() map[string]int {
		mustCheckpoint(t, ps, 1)
		o := maps.Clone(ps[0].rec.Ends[0].TCP.Options)
		delete(o, "quickack") // the kernel changes it
		return o
	}
	if want, got := recorded(), recorded(); !maps.Equal(got, want) {
		t.Errorf("promoted:\n%v, want\n%v", got, want)
	}
	if ps[0].option(unix.SOL_SOCKET, unix.SO_KEEPALIVE) == 0 {
		t.Error("a firewall would forget the idle connection")
	}
}

// TestNotPromoted: odd connections stay in the network of the pods, and so do all when the
// pods do not come together. The checkpoint is taken all the same.
func TestNotPromoted(t *testing.T) {
	sys, asked := kernel.New(nil), 0
	for name, c := range map[string]struct {
		odd    func(fd int) error
		refuse func(name string) bool
		bytes  int
	}{
		"half closed": {odd: func(fd int) error { return sys.Shutdown(fd, unix.SHUT_WR) }},
		"signals":     {odd: func(fd int) error { return sys.SetFileFlags(fd, unix.O_ASYNC) }},
		"bound":       {odd: func(fd int) error { return unix.BindToDevice(fd, "eth0") }},
		"too full":    {bytes: deepHolds},
		"no talk":     {refuse: func(string) bool { return true }},
		"no connection at one end": {refuse: func(name string) bool {
			asked += strings.Count(name, " ")
			return strings.Contains(name, " ") && asked == 1
		}},
	} {
		t.Run(name, func(t *testing.T) {
			ps, hosts := idlePair(t, defaultRoom, nil)
			hosts.refuse = c.refuse
			sent := ps[0].fill(0, 1000+c.bytes)
			if c.odd != nil {
				ps[1].with(func(fd int) { must(t, c.odd(fd)) })
			}
			mustCheckpoint(t, ps, 0)
			if ps[0].onHost() || ps[1].onHost() {
				t.Error("it is promoted")
			}
			ps[1].reads(0, sent, false)
		})
	}
}

// TestPromotedAlone: a pod whose peer does not come refuses a checkpoint that needs both, and has
// changed nothing.
func TestPromotedAlone(t *testing.T) {
	ps, _ := idlePair(t, defaultRoom, nil)
	mustCheckpoint(t, ps, 1)
	sent := ps[0].fill(0, endless)
	ps[0].absent = true
	var refusal *Refusal
	if checkpoint(t, ps) || !errors.As(ps[1].settled, &refusal) || !refusal.Retry() {
		t.Fatalf("%v, want a refusal for now", ps[1].settled)
	}
	ps[1].reads(0, sent, false)
}

// TestPromotedEnds: a stream that ends on the host ends after a rollback, too.
func TestPromotedEnds(t *testing.T) {
	ps, _ := idlePair(t, 0, nil)
	mustCheckpoint(t, ps, 1)
	sent := []int{ps[0].fill(0, 1000), ps[1].fill(0, 2000)}
	ps[0].with(func(fd int) { must(t, unix.Shutdown(fd, unix.SHUT_WR)) })
	ps[1].with(func(fd int) {
		_, err := kernel.New(nil).Poll(fd, unix.POLLRDHUP, 20000)
		must(t, err)
	})
	mustCheckpoint(t, ps, 1)
	rollBack(ps, 1)
	ps[1].reads(0, sent[0], true)
	ps[0].reads(0, ps[1].fill(sent[1], 10), false)
}

// TestGuards: the death of a process ends its promoted connection only when that is let go.
func TestGuards(t *testing.T) {
	ps, _ := idlePair(t, 0, nil)
	s := ps[0].s
	must(t, s.Guard(true))
	mustCheckpoint(t, ps, 1)
	if closed, unread := s.Closed(), s.Unread(); len(closed)+len(unread) > 0 {
		t.Fatalf("closed %v, unread %v", closed, unread)
	}
	sent := ps[0].fill(0, 1000)
	ps[1].fill(0, 1)
	ps[0].with(func(fd int) { (&stage{t: t, sys: s.sys}).arrives(fd, 1) })
	if unread := s.Unread(); len(unread) != 1 {
		t.Errorf("unread %v", unread)
	}
	ps[0].reads(0, 1, false)
	ps[0].end()
	ps[1].reads(0, sent, false)
	closed := s.Closed()
	if len(closed) != 1 {
		t.Fatalf("closed %v", closed)
	}
	must(t, s.LetGo(closed))
	ps[1].reads(sent, sent, true)
}

// TestSettleFails has every kernel call of Settle fail once in one pod, while it promotes and
// while it takes bytes back. Either the streams are whole, or a pod is torn and they are after
// a rollback.
func TestSettleFails(t *testing.T) {
	for _, full := range []bool{false, true} {
		t.Run(fmt.Sprint("full ", full), func(t *testing.T) {
			var left atomic.Int64 // calls until one fails
			ps, hosts := idlePair(t, defaultRoom, func(op string, _ int) unix.Errno {
				if op != "close" && left.Add(-1) == 0 {
					return unix.EIO
				}
				return 0
			})
			sent := []int{ps[0].fill(0, 100000), ps[1].fill(0, 50000)}
			if mustCheckpoint(t, ps, 1); full {
				sent = []int{ps[0].fill(sent[0], endless), ps[1].fill(sent[1], endless)}
				mustCheckpoint(t, ps, 1)
			}
			kept, torn := []*Record{ps[0].rec, ps[1].rec}, 0
			for n, unused := int64(1), int64(0); unused <= 0; n++ {
				ps[0].rec, ps[1].rec = kept[0], kept[1]
				rollBack(ps, uint64(2*n))
				if full {
					mustCheckpoint(t, ps, 1)
				}
				hosts.joined = sync.OnceFunc(func() { left.Store(n) })
				checkpoint(t, ps)
				hosts.joined = nil
				unused = left.Swap(0)
				if errors.Is(errors.Join(ps[0].settled, ps[1].settled), ErrTorn) {
					torn++
					ps[0].rec, ps[1].rec = kept[0], kept[1]
					rollBack(ps, uint64(2*n+1))
				}
				ps[1].reads(0, sent[0], false)
				ps[0].reads(0, sent[1], false)
			}
			if torn == 0 {
				t.Error("no failure has torn anything")
			}
		})
	}
}

// TestFullestIsReturnable: after some checkpoints the default buffers held 523792 bytes in about
// one run of sixty, and every further checkpoint was refused.
func TestFullestIsReturnable(t *testing.T) {
	for bytes, want := range map[uint32]bool{523792: true, 2 * defaultRoom: false} {
		if why := returnable(Mark{WriteSeq: bytes, Room: defaultRoom}, Mark{}); (why == "") != want {
			t.Errorf("%d bytes: %q", bytes, why)
		}
	}
}
