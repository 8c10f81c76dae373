package conduct

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/job"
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
