package node

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/test/tier"
)

// fakeLeader is what a leader answers to daemons.
type fakeLeader struct {
	mu      sync.Mutex
	reports []nodeapi.PodReport
	calls   []nodeapi.LeaseAsk
	stale   map[job.ID]bool
	term    uint64
}

func (l *fakeLeader) handler() http.Handler {
	mux := http.NewServeMux()
	nodeapi.Handle(mux, "POST /v1/report", func(_ context.Context, r nodeapi.PodReport) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.reports = append(l.reports, r)
		return nil
	})
	nodeapi.Answer(mux, "POST /v1/lease", func(_ context.Context, ask nodeapi.LeaseAsk) (nodeapi.LeaseGrant, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.calls = append(l.calls, ask)
		g := nodeapi.LeaseGrant{Term: l.term}
		for _, k := range ask.Pods {
			if l.stale[k.Job] {
				g.Stale = append(g.Stale, k)
			} else {
				g.Headers = append(g.Headers, nodeapi.PodHeader{Header: podapi.Header{Term: 5, Job: k.Job, Incarnation: k.Built}, Pod: k.Pod})
			}
		}
		return g, nil
	})
	return mux
}

// gone lists the jobs whose pods were reported gone.
func (l *fakeLeader) gone() []job.ID {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []job.ID
	for _, r := range l.reports {
		if r.Gone {
			out = append(out, r.Job)
		}
	}
	return out
}

func (l *fakeLeader) lastCall() (nodeapi.LeaseAsk, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.calls) == 0 {
		return nodeapi.LeaseAsk{}, 0
	}
	return l.calls[len(l.calls)-1], len(l.calls)
}

func testAgent(t *testing.T, m *pods, l *fakeLeader) *agent {
	t.Helper()
	return &agent{
		node: "n1", boot: 2, pods: m, log: lamdtest.Log(t),
		leader: &nodeapi.Leader{Who: lamdtest.Leading("n2").Who, Peers: lamdtest.Peers(t, lamdtest.Nodes{"n2": l.handler()})},
	}
}

func leasesOf(f *fakePod) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.leases)
}

// A supervisor that hangs must not cost the other pods of its node their leases.
func TestLeasesBesideASupervisorThatHangs(t *testing.T) {
	m, s := testPods(t)
	s.hook = func(f *fakePod) {
		if f.spec.Job == 1 {
			f.onLease = func(_ http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body) // lets the server see the caller go
				<-r.Context().Done()
			}
		}
	}
	var others []*fakePod
	for id := range job.ID(6) {
		f := startOne(t, m, s, specOf(id+1, 1))
		if id > 0 {
			others = append(others, f)
		}
	}
	a := testAgent(t, m, &fakeLeader{})
	if _, err := a.renewOnce(lamdtest.Context(t), m.list()); err == nil {
		t.Error("nobody was told of the one that hangs")
	}
	for _, f := range others {
		if leasesOf(f) != 1 || f.leases[0].TTLMS != nodeapi.LeaseTTL.Milliseconds() || f.leases[0].SentNS == 0 {
			t.Errorf("job %d: leases %+v", f.spec.Job, f.leases)
		}
	}
}

// Pods that get no lease now hear that they shall wait.
func TestPodsThatWaitForTheirLease(t *testing.T) {
	m, s := testPods(t)
	f, g := startOne(t, m, s, specOf(1, 1)), startOne(t, m, s, specOf(2, 1))
	a := testAgent(t, m, &fakeLeader{})
	grant := nodeapi.LeaseGrant{Headers: []nodeapi.PodHeader{{Header: podapi.Header{Job: 2}}}, Waiting: []nodeapi.PodHeader{{Header: podapi.Header{Job: 1}}}}
	if err := a.passOn(lamdtest.Context(t), grant, 9); err != nil {
		t.Fatal(err)
	}
	if leasesOf(f) != 1 || f.leases[0].TTLMS != 0 || leasesOf(g) != 1 || g.leases[0].TTLMS == 0 {
		t.Errorf("%+v, %+v", f.leases, g.leases)
	}
}

// One that hangs for good cannot enforce its lease, and keeps its ranks waiting:
// it is killed, and the leader hears of it.
func TestSupervisorThatHangsForGood(t *testing.T) {
	m, s := testPods(t)
	s.hook = func(f *fakePod) {
		f.onLease = func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // as above
			<-r.Context().Done()
		}
	}
	f := startOne(t, m, s, specOf(7, 1))
	l := &fakeLeader{}
	a := testAgent(t, m, l)
	p, _ := m.get(podOf(7))
	p.deaf.Store(deafMax - 1)
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	var both sync.WaitGroup
	both.Go(func() { _ = a.renewLeases(ctx) })
	both.Go(func() { a.watch(ctx, p) })
	<-f.ended
	_ = f.srv.Close() // the socket of a dead process
	lamdtest.Eventually(t, "the leader hears of it", func() bool { return len(l.gone()) == 1 })
	cancel()
	both.Wait()
}

// Without a leader as well: on a node that is cut off, its ranks would compute on
// beside those that replace them.
func TestSupervisorThatHangsOnANodeThatIsCutOff(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	good := startOne(t, m, s, specOf(8, 1))
	f.hangs.Store(true)
	a := testAgent(t, m, &fakeLeader{})
	a.leader.Peers = lamdtest.Peers(t, lamdtest.Nodes{"n2": nil})
	p, _ := m.get(podOf(7))
	p.deaf.Store(deafMax - 1)
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	done := make(chan error, 1)
	go func() { done <- a.renewLeases(ctx) }()
	<-f.ended
	if !good.alive() {
		t.Error("one that answers was killed, too")
	}
	cancel()
	<-done
}

// Nor must a stale pod that is slow to end: it takes its time beside them.
func TestLeasesWhileAStalePodEnds(t *testing.T) {
	tier.Cluster(t)
	m, s := testPods(t)
	stale := startOne(t, m, s, specOf(1, 1))
	stale.mu.Lock()
	stale.deaf = true
	stale.mu.Unlock()
	good := startOne(t, m, s, specOf(2, 1))
	a := testAgent(t, m, &fakeLeader{stale: map[job.ID]bool{1: true}})
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	done := make(chan error, 1)
	go func() { done <- a.renewLeases(ctx) }()
	lamdtest.Eventually(t, "leases go on", func() bool { return leasesOf(good) >= 4 })
	if !stale.alive() {
		t.Error("the stale pod ended before its supervisor was given time")
	}
	lamdtest.Eventually(t, "the stale pod ends", func() bool { return !stale.alive() && len(m.list()) == 1 })
	stale.mu.Lock()
	if stale.kills != 1 {
		t.Errorf("asked to end %d times", stale.kills)
	}
	stale.mu.Unlock()
	cancel()
	<-done
}

// A pod that is gone is reported, and no roll call names it any more: that is
// how a leader that never heard the report finds out.
func TestPodThatIsGone(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 3))
	l := &fakeLeader{}
	a := testAgent(t, m, l)
	p, _ := m.get(podOf(7))
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		a.watch(lamdtest.Context(t), p)
	}()
	f.die()
	<-watched
	if got := l.gone(); len(got) != 1 || got[0] != 7 {
		t.Fatalf("gone: %v", got)
	}
	if _, err := a.renewOnce(lamdtest.Context(t), m.list()); err != nil {
		t.Fatal(err)
	}
	if call, n := l.lastCall(); n != 1 || len(call.Pods) != 0 || call.Node != "n1" || call.Boot != 2 {
		t.Errorf("%d roll calls, the last one %+v", n, call)
	}
}

// A node that leads again in a later term remembers nothing of what it was told:
// the events of a pod are read from the start once more.
func TestEventsForALeaderElectedAgain(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	follows := func() int {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.follows
	}
	l := &fakeLeader{}
	a := testAgent(t, m, l)
	p, _ := m.get(podOf(7))
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		a.watch(ctx, p)
	}()
	lamdtest.Eventually(t, "somebody reads", func() bool { return follows() == 1 })
	l.mu.Lock()
	l.term++
	l.mu.Unlock()
	a.stuck = func() bool { return true }
	if _, err := a.renewOnce(ctx, m.list()); err != nil {
		t.Fatal(err)
	}
	if ask, _ := l.lastCall(); !ask.Stuck {
		t.Error("the leader does not hear that this node cannot vote")
	}
	lamdtest.Eventually(t, "and again", func() bool { return follows() == 2 })
	cancel()
	<-watched
}

// A pod that was killed on purpose is not news.
func TestPodThatWasKilledIsNotReported(t *testing.T) {
	m, s := testPods(t)
	startOne(t, m, s, specOf(7, 3))
	l := &fakeLeader{}
	a := testAgent(t, m, l)
	p, _ := m.get(podOf(7))
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		a.watch(lamdtest.Context(t), p)
	}()
	if err := m.kill(lamdtest.Context(t), podOf(7), everyPod); err != nil {
		t.Fatal(err)
	}
	<-watched
	if got := l.gone(); len(got) != 0 {
		t.Errorf("gone: %v", got)
	}
}

// A new pod ends all rest; a leader that does not answer has the node look for another one.
func TestRestEndsWithoutAnAnswer(t *testing.T) {
	m, _ := testPods(t)
	var answers atomic.Bool
	mux := http.NewServeMux()
	nodeapi.Answer(mux, "POST /v1/lease", func(context.Context, nodeapi.LeaseAsk) (nodeapi.LeaseGrant, error) {
		if !answers.Load() {
			return nodeapi.LeaseGrant{}, nodeapi.ErrNotLeading
		}
		return nodeapi.LeaseGrant{Lull: true}, nil
	})
	a := testAgent(t, m, &fakeLeader{})
	a.leader.Peers, a.lull, a.led = lamdtest.Peers(t, lamdtest.Nodes{"n2": mux}), &idle.Lull{}, &idle.Lull{}
	ctx := lamdtest.Context(t)
	for what, end := range map[string]func(){
		"a new pod": a.renewSoon,
		"no answer": func() { answers.Store(false); _, _ = a.renewOnce(ctx, nil) },
	} {
		answers.Store(true)
		for _, want := range []time.Duration{idleRenew, lullRenew} { // one answer may be older than a job
			lamdtest.Eventually(t, "an answer", func() bool { _, err := a.renewOnce(ctx, nil); return err == nil })
			if a.interval(0) != want || a.interval(1) != nodeapi.LeaseRenew {
				t.Errorf("before %s: asks every %v, with a pod %v; want %v", what, a.interval(0), a.interval(1), want)
			}
		}
		for _, l := range []*idle.Lull{a.lull, a.led} {
			short, cancel := context.WithTimeout(ctx, nodeapi.RetryPause)
			if l.Outlast(short); short.Err() == nil {
				t.Error("no lull")
			}
			cancel()
		}
		if end(); a.interval(0) != idleRenew {
			t.Errorf("after %s: asks every %v", what, a.interval(0))
		}
		if what == "a new pod" {
			a.lull.Outlast(ctx)
		}
		if a.led.Outlast(ctx); ctx.Err() != nil {
			t.Errorf("the lull outlasts %s", what)
		}
	}
}
