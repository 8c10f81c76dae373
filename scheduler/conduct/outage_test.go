package conduct

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/tier"
)

// TestOutage: a network that is away for longer than any lease costs no rank. All stand
// still and go on where they were. A node that loses its power meanwhile is replaced, and
// no other.
func TestOutage(t *testing.T) {
	tier.Cluster(t)
	seeds := tier.Pick[uint64](600, 150)
	if testing.Short() {
		seeds = 100
	}
	for seed := range seeds {
		if err := outages(seed, nil); err != nil {
			var trace strings.Builder
			_ = outages(seed, &trace)
			t.Fatalf("seed %d: %v\n%s", seed, err, tail(trace.String(), 300))
		}
	}
}

// outages plays a job and up to three outages, with a death in the last one for some seeds.
func outages(seed uint64, trace *strings.Builder) error {
	w := newWorld(seed, 4, 2)
	w.trace = trace
	spec, _ := w.draw()
	spec.Replicas, spec.OnFailure = max(spec.Replicas, 2), job.OnFailurePause
	dies := seed%3 == 0
	if dies {
		w.lazy, w.stray = 0, 0 // nothing else may cost a pod
	}
	w.work = 40 * time.Second // longer than all the time between outages
	w.start(spec)
	w.run(w.delay(6000, 12_000), w.ended)
	var back time.Duration
	for left := w.rnd.IntN(3); left >= 0; left-- {
		d := w.delay(5000, 120_000)
		w.outage(d)
		back = w.now + d
		if dies && left == 0 {
			lost := job.NodeID(fmt.Sprintf("n%d", 1+w.rnd.IntN(4)))
			w.after(w.delay(0, int(d.Milliseconds())), func() { w.crash(lost, false) })
		}
		w.run(back+w.delay(2000, 6000), w.ended)
	}
	w.run(w.now+soon, w.ended)
	j := w.st.Jobs[1]
	alive := len(w.st.AliveNodes())
	switch {
	case w.bad != nil:
		return w.bad
	case !w.ended() || *j.ExitCode != 0:
		return fmt.Errorf("the job is %s", j.Shown())
	case !dies && (j.Incarnation != 1 || w.released > 0 || alive != 6):
		return fmt.Errorf("nobody died, and the job is in incarnation %d; %d nodes live", j.Incarnation, alive)
	case dies && (j.Incarnation != 2 || alive != 5):
		return fmt.Errorf("one node died, and the job is in incarnation %d; %d nodes live", j.Incarnation, alive)
	}
	for _, n := range w.order {
		if n.boot != 1 {
			return fmt.Errorf("%s joined again", n.id)
		}
	}
	return nil
}

// awaiting returns a running batch job on five nodes.
func awaiting(seed uint64, spares int) *world {
	w := newWorld(seed, 5, spares)
	w.await, w.work = Await{Limit: 10 * time.Minute, Needed: "n1"}, 40*time.Second
	spec := simSpec(10, 2*time.Second)
	spec.NoSpare = job.NoSpareAbort
	w.start(spec)
	return w
}

// A node that no spare can replace costs no rollback if it returns, whatever the job does at that moment.
func TestAwaitedNodeReturns(t *testing.T) {
	for seed := range uint64(150) {
		spares := int(seed % 2)
		w := awaiting(seed, spares)
		for range 3 {
			node := job.NodeID(fmt.Sprintf("n%d", 1+w.rnd.IntN(5)*(1-spares)))
			w.run(w.now+w.delay(0, 5000), w.ended)
			w.crash(node, true)
			w.run(w.now+w.delay(1000, 150_000), w.ended)
			w.revive(node)
		}
		w.run(w.now+soon, w.ended)
		if j := w.st.Jobs[1]; w.bad != nil || j.State != job.Done || j.Incarnation != 1 || len(w.st.AliveNodes()) != 5+spares {
			t.Fatalf("seed %d: the job is %s in incarnation %d, and %d nodes live: %v", seed, j.Shown(), j.Incarnation, len(w.st.AliveNodes()), w.bad)
		}
	}
}

func TestWaitForANodeEnds(t *testing.T) {
	for name, c := range map[string]struct {
		spares      int
		final       bool
		least, most time.Duration
	}{
		"with a spare": {1, false, 0, 2 * time.Second},
		"known lost":   {0, true, 30 * time.Second, 31 * time.Second},
		"at the limit": {0, false, 10 * time.Minute, 10*time.Minute + 2*time.Second},
	} {
		w := awaiting(1, c.spares)
		w.run(10*time.Second, w.ended)
		node := w.nodes["n2"]
		if w.leader().node == node {
			node = w.nodes["n3"]
		}
		ref, begin := scheduler.NodeRef{Node: node.id, Boot: node.boot}, w.now
		w.crash(node.id, true)
		if c.final {
			w.after(30*time.Second, func() { w.toLeaders(Evidence{Node: ref, Final: true}) })
		}
		w.run(begin+time.Hour, func() bool { return !w.st.IsAlive(ref) })
		if took := w.now - begin; took < c.least || took > c.most || w.bad != nil || w.st.Jobs[1].State.Final() != (c.spares == 0) {
			t.Errorf("%s: dead after %v, and the job is %s: %v", name, took, w.st.Jobs[1].Shown(), w.bad)
		}
	}
}
