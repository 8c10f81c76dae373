package socket

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/tier"
)

// limitBuffers sets the sizes up to which the lab's kernel tunes buffers.
func limitBuffers(t *testing.T, receive, send int) {
	needLab(t)
	for name, sizes := range map[string]string{"tcp_rmem": fmt.Sprint("4096 131072 ", receive), "tcp_wmem": fmt.Sprint("4096 16384 ", send)} {
		path := "/proc/sys/net/ipv4/" + name
		was, err := os.ReadFile(path)
		must(t, errors.Join(err, os.WriteFile(path, []byte(sizes), 0)))
		t.Cleanup(func() { must(t, os.WriteFile(path, was, 0)) })
	}
}

// usualPod is a hostedPod under the usual net.core.wmem_max.
func usualPod(t *testing.T) *hostedPod {
	p := newHostedPod(t)
	p.buffers.sendMost = min(p.buffers.sendMost, 2*212992)
	return p
}

// rebuild takes two checkpoints, and returns a pod that has the second one's sockets in the same order.
func (p *hostedPod) rebuild(between func()) *hostedPod {
	_, err := p.checkpoint("1")
	rec, again := p.checkpoint("2")
	must(p.t, errors.Join(err, again))
	between()
	q := usualPod(p.t)
	back, err := q.streams.Restore(testCtx(p.t), rec, nil, 2)
	must(p.t, err)
	must(p.t, back.Release(testCtx(p.t)))
	for _, fd := range p.fds {
		slot := rec.Slots[slices.IndexFunc(rec.Slots, func(s Slot) bool { return s.FD == fd })]
		local, remote, _, _ := p.Names(fd)
		if l, r, _, err := q.Names(q.keep(unix.Dup(back.File(slot.Cookie).FD()))); err != nil || l != local || r != remote {
			p.t.Errorf("%v-%v has become %v-%v: %v", local, remote, l, r, err)
		}
	}
	must(p.t, back.Close())
	return q
}

func (p *hostedPod) relays() int {
	return len(where(p.fds, func(fd int) bool {
		cookie, _ := p.sys.SockCookie(fd)
		return p.find(cookie) != nil && p.find(cookie).relay != nil
	}))
}

// A connection that is full both ways passes checkpoints, a restore on a host with smaller limits, and more checkpoints there.
func TestHostedFullBuffers(t *testing.T) {
	tier.Engine(t)
	for name, c := range map[string]struct {
		before, after int // sizes that the program sets
		shuts         bool
	}{
		"tuned": {}, "tuned-shut": {shuts: true}, "small": {before: 4096}, "small-shut": {before: 4096, shuts: true}, "large": {after: 212992},
	} {
		t.Run(name, func(t *testing.T) {
			limitBuffers(t, 6<<20, 4<<20)
			r, p := rand.NewChaCha8([32]byte{}), usualPod(t)
			fix := func(size int) {
				for _, fd := range p.fds {
					if size > 0 {
						must(t, errors.Join(p.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, size), p.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, size)))
					}
				}
			}
			listener, at := p.listen()
			fix(c.before)
			client, server := p.dial(at), p.accept(listener)
			fix(c.after)
			var there, back []byte
			for i := range 2 { // blocked senders use any room that a checkpoint has made
				_, err := p.checkpoint(fmt.Sprint("early", i))
				must(t, err)
				there, back = append(there, p.write(client, r, 8<<20)...), append(back, p.write(server, r, 8<<20)...)
			}
			if c.shuts {
				must(t, p.sys.Shutdown(client, unix.SHUT_WR))
			}
			small := p.rebuild(func() { limitBuffers(t, 256<<10, 128<<10) })
			if name == "tuned" && (p.relays() != 0 || small.relays() != 2) {
				t.Errorf("%d relays on the first host and %d on the small one, want 0 and 2", p.relays(), small.relays())
			}
			for i, q := range []*hostedPod{p, small, small.rebuild(func() { limitBuffers(t, 6<<20, 4<<20) })} {
				q.wantRead(fmt.Sprint("server of pod ", i), q.fds[1], q.fds[2], there)
				q.wantRead(fmt.Sprint("client of pod ", i), q.fds[2], q.fds[1], back)
			}
		})
	}
}

// A checkpoint that finds a relay empty gives the process the direct connection, whose bytes are still counted right.
func TestHostedRelayEnds(t *testing.T) {
	limitBuffers(t, 6<<20, 4<<20)
	r, p := rand.NewChaCha8([32]byte{}), usualPod(t)
	listener, at := p.listen()
	client, _ := p.dial(at), p.accept(listener)
	sent := p.write(client, r, 2<<20)
	q := p.rebuild(func() { limitBuffers(t, 256<<10, 128<<10) })
	s := &stage{t: t}
	s.expect(q.fds[2], string(sent))
	s.expect(q.fds[1], string(q.write(q.fds[2], r, 1000)))
	before := q.relays()
	if _, err := q.checkpoint("3"); err != nil || before != 1 || q.relays() != 0 {
		t.Fatalf("%d relays before the checkpoint, %d after it: %v", before, q.relays(), err)
	}
	there, back := q.write(q.fds[1], r, 200000), q.write(q.fds[2], r, 100)
	q = q.rebuild(func() {})
	q.wantRead("server", q.fds[1], q.fds[2], there)
	q.wantRead("client", q.fds[2], q.fds[1], back)
}

// retryCheckpoint repeats a checkpoint for as long as it is refused for now.
func (p *hostedPod) retryCheckpoint() (refusals int) {
	for ctx := testCtx(p.t); ; refusals++ {
		var refusal *Refusal
		if _, err := p.checkpoint(fmt.Sprint("try", refusals)); !errors.As(err, &refusal) || !refusal.Retry() || sleep(ctx, pollSlice) != nil {
			must(p.t, err)
			return refusals
		}
	}
}

// The receiver of a sender that has closed gets its bytes and addresses back, also where no buffer holds the bytes.
func TestHostedClosedSender(t *testing.T) {
	limitBuffers(t, 6<<20, 4<<20)
	p := usualPod(t)
	listener, at := p.listen()
	client, server := p.dial(at), p.accept(listener)
	sent := p.write(client, rand.NewChaCha8([32]byte{}), 2500000)
	must(t, unix.Dup3(listener, client, unix.O_CLOEXEC))
	p.fds = []int{server}
	p.retryCheckpoint()
	small := p.rebuild(func() { limitBuffers(t, 256<<10, 128<<10) })
	for _, q := range []*hostedPod{p, small, small.rebuild(func() { limitBuffers(t, 6<<20, 4<<20) })} {
		s := &stage{t: t}
		s.expect(q.fds[0], string(sent))
		s.expectEnd(q.fds[0])
	}
}

// A receive buffer that the program has shrunk below its window only postpones the checkpoint.
func TestHostedShrunkReceiver(t *testing.T) {
	tier.Engine(t)
	p := usualPod(t)
	listener, at := p.listen()
	client, server := p.dial(at), p.accept(listener)
	must(t, p.sys.SetSockInt(server, unix.SOL_SOCKET, unix.SO_RCVBUF, 4096))
	sent := p.write(client, rand.NewChaCha8([32]byte{}), 1<<20)
	ctx := testCtx(t)
	for info := (kernel.TCPInfo{}); info.Backoff <= backoffMost; info, _ = p.sys.TCPInfo(client) {
		must(t, sleep(ctx, pollSlice))
	}
	t.Logf("%d refusals", p.retryCheckpoint())
	for _, q := range []*hostedPod{p, p.rebuild(func() {})} {
		q.wantRead("server", q.fds[1], q.fds[2], sent)
	}
}

// A connection that no process has accepted can get a relay, too.
func TestQueuedConnectionWithoutRoom(t *testing.T) {
	p := newQueuePod(t)
	listener := p.listener()
	must(t, p.sys.SetSockInt(listener, unix.SOL_SOCKET, unix.SO_RCVBUF, 65536))
	client, sent := p.dial(), make([]byte, 400000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	_, err := sendAll(testCtx(t), p.sys, client, sent)
	must(t, errors.Join(err, p.sys.Shutdown(client, unix.SHUT_WR)))
	for range 2 {
		if rec, err := p.capture(); err != nil || rec.Bytes() != int64(len(sent)) {
			t.Fatalf("the record lacks bytes: %v", err)
		}
	}
	server := p.accept(listener)
	p.expect(server, string(sent))
	p.expectEnd(server)
}

// meetingPoint makes the authenticated connections between the pods of a test.
type meetingPoint struct {
	mu      sync.Mutex
	waiting map[[2]netip.Addr]int
	made    int
}

type meetingPod struct {
	*meetingPoint
	self netip.Addr
}

// Join implements Hosts.
func (m meetingPod) Join(_ context.Context, pod netip.Addr, _ string) (fd int, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if fd, ok := m.waiting[[2]netip.Addr{m.self, pod}]; ok {
		return fd, nil
	}
	m.made++
	fd, m.waiting[[2]netip.Addr{pod, m.self}], err = loopbackPair(kernel.New(nil), 0)
	return fd, err
}

// Pods restore far more connections with each other than they may borrow sockets, over one authenticated connection for each pair.
func TestHostedRestoreInBatches(t *testing.T) {
	const pods, hubs = 101, 5 // the hubs have connections with each other and themselves, and the first with all
	newHostedPod(t)           // for the loopback
	address := func(pod int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte((pod + 50) % pods)}) }
	recs := make([]Record, pods)
	connect := func(a, b, count int) {
		for i := range uint16(count) {
			names := []string{netip.AddrPortFrom(address(a), 2000+i).String(), netip.AddrPortFrom(address(b), 1999).String()}
			for side, pod := range []int{a, b} {
				recs[pod].Ends = append(recs[pod].Ends, End{TCP: &image.TCPEnd{
					Local: names[side], Remote: names[1-side], Recv: []byte(names[side]), Send: []byte(names[side]),
					State: stateEstablished, Family: unix.AF_INET, Cookie: uint64(len(recs[pod].Ends) + 1),
				}})
			}
		}
	}
	for b := range pods {
		for a := 0; a <= b && b < hubs; a++ {
			connect(a, b, 50)
		}
		if b >= hubs {
			connect(0, b, 2)
		}
	}
	point, restored := &meetingPoint{waiting: map[[2]netip.Addr]int{}}, make([]*Restored, pods)
	live := make([]*Set, pods)
	var was unix.Rlimit
	must(t, errors.Join(unix.Getrlimit(unix.RLIMIT_NOFILE, &was), unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 256, Max: was.Max})))
	for pod := range pods { // each takes its share of that limit
		h, err := NewHosted(PodConfig{Sys: kernel.New(nil), Self: address(pod), Hosts: meetingPod{point, address(pod)}})
		must(t, err)
		h.At(loopback())
		live[pod] = h.Streams().newSet()
		t.Cleanup(func() { must(t, live[pod].Close()) })
	}
	must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &was))
	g, ctx := errgroup.WithContext(testCtx(t))
	for pod, set := range live {
		g.Go(func() (err error) {
			restored[pod], err = set.streams.Restore(ctx, &recs[pod], set, 2)
			return err
		})
	}
	must(t, g.Wait())
	if want := hubs*(hubs-1)/2 + pods - hubs; point.made != want {
		t.Errorf("%d authenticated connections, want %d", point.made, want)
	}
	for pod, back := range restored {
		for _, e := range recs[pod].Ends {
			(&stage{t: t}).expect(back.File(e.TCP.Cookie).FD(), e.TCP.Local+e.TCP.Remote)
			must(t, back.live.files.Trim())
		}
	}
}

// A silent stranger does not delay a restore's listener, and neither the token nor the address alone gets a connection in.
func TestAcceptorResetsStrangers(t *testing.T) {
	p := newHostedPod(t)
	l, err := newAcceptor(p.sys, loopback(), 0)
	must(t, err)
	p.keep(l.fd, nil)
	dial := func(text string) (int, netip.AddrPort) {
		fd := p.keep(newSocket(p.sys, 0))
		from, err := dialFrom(p.sys, fd, loopback(), l.at)
		_, sendErr := sendAll(testCtx(t), p.sys, fd, []byte(text))
		must(t, errors.Join(err, sendErr))
		return fd, from
	}
	silent, _ := dial("")
	withToken, _ := dial("token stranger")
	withAddress, stale := dial("older stranger")
	_, from := dial("token peer")
	l.expected[stale] = func(int) { t.Error("a connection with another token is accepted") }
	l.expected[from] = func(fd int) {
		(&stage{t: t}).expect(p.keep(fd, nil), " peer")
		delete(l.expected, stale)
	}
	must(t, l.acceptExpected(testCtx(t), "token"))
	for _, fd := range []int{silent, withToken, withAddress} {
		if _, err := receive(fd, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("a stranger reads %v", err)
		}
	}
}
