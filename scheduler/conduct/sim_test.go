package conduct

import (
	"flag"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/tier"
)

func simSpec(ranks int, interval time.Duration) job.Spec {
	return job.Spec{
		Name: "app", Argv: []string{"/bin/app"}, Dir: "/tmp", Ranks: ranks, MapBy: job.MapByBlock,
		CkptInterval: interval, OnFailure: job.OnFailurePause, NoSpare: job.NoSpareWait, Replicas: 2,
		Files: "truncate", Output: job.OutputLive, Class: job.ClassLow,
	}
}

// undo has the files of a job go back with it.
func undo(s *job.Spec) { s.Files, s.FilesDirs, s.FilesKey = "undo", []string{"/tmp/run"}, "k" }

func (w *world) start(spec job.Spec) {
	w.elect()
	w.logf("submit a job of %d ranks", spec.Ranks)
	if r := w.apply(scheduler.Command{Submit: &scheduler.Submit{Spec: spec, FromStart: true}}); r != nil {
		w.fail("submit: %s", r.Text)
	}
	w.toLeaders(nil)
}

// draw chooses the weather and the job of a seed.
func (w *world) draw() (spec job.Spec, calm time.Duration) {
	w.lazy = []float64{0, 0.02, 0.1}[w.rnd.IntN(3)]
	w.stray = []float64{0, 0.02, 0.1}[w.rnd.IntN(3)]
	w.restarts = w.rnd.IntN(3)
	spec = simSpec(8, w.delay(1000, 4000))
	spec.NoSpare = []string{job.NoSpareWait, job.NoSpareWait, job.NoSpareShare, job.NoSpareShare, job.NoSpareAbort}[w.rnd.IntN(5)]
	spec.OnFailure = []string{job.OnFailurePause, job.OnFailurePause, job.OnFailurePause, job.OnFailureRestart, job.OnFailureAbort}[w.rnd.IntN(5)]
	spec.CrashRetries = w.rnd.IntN(2)
	spec.Replicas = 1 + w.rnd.IntN(4)
	for p := range w.asks {
		w.asks[p] = w.rnd.IntN(4) == 0
	}
	spec.CkptAuto, w.cpu.write, w.measures = w.rnd.IntN(2) == 0, w.delay(0, 25), true
	if w.rnd.IntN(2) == 0 {
		undo(&spec)
	}
	return spec, w.delay(10_000, 60_000)
}

// soon is how long after the last fault a job may take to its end: twice its
// work, what a lease, a detection and a backed-off checkpoint may cost, and a spare.
const soon = 2 * time.Minute

// simulate plays one seed: faults at random times, then calm, in which every
// job must come to an end.
func simulate(seed uint64, trace *strings.Builder) (*world, error) {
	w := newWorld(seed, 4, 2)
	w.trace, w.standbys = trace, seed%4 != 0
	spec, calm := w.draw()
	w.start(spec)
	gap := []int{2000, 8000, 20_000}[w.rnd.IntN(3)]
	var next func()
	next = func() {
		if w.now < calm {
			if seed%4 == 1 {
				w.faultInMove(calm)
			} else {
				w.fault()
			}
			w.again()
			w.after(w.delay(50, gap), next)
		}
	}
	w.after(w.delay(0, 12_000), next)
	w.after(calm, func() {
		w.lazy, w.stray, w.calm = 0, 0, true
		for _, n := range w.order {
			w.revive(n.id)
		}
		w.checkLeader()
	})
	w.run(calm, func() bool { return w.ended() && w.restarts == 0 })
	for w.run(w.now+soon, w.ended); w.bad == nil && w.ended(); w.run(w.now+soon, w.ended) {
		left := w.restarts
		if w.run(w.now+30*time.Second, func() bool { return false }); w.bad != nil || left == 0 { // late requests come in; lamds put away what no leader could
			break
		}
		if w.again(); w.restarts == left {
			break
		}
	}
	if w.bad != nil {
		return w, w.bad
	}
	return w, w.verdict()
}

// verdict checks how the job ended.
func (w *world) verdict() error {
	j := w.st.Jobs[1]
	if !j.Retired {
		return fmt.Errorf("the job hangs: %s, incarnation %d, recovery %+v", j.Shown(), j.Incarnation, j.Recovery)
	}
	switch code := *j.ExitCode; code {
	case 0:
		if len(j.Exits) != j.Spec.Ranks {
			return fmt.Errorf("ended well with %d of %d exits", len(j.Exits), j.Spec.Ranks)
		}
	case job.ExitNoNodes, job.ExitCheckpoint:
		if j.Reason == "" {
			return fmt.Errorf("ended with %d and no reason", code)
		}
	case 137, 139:
		if !strings.Contains(j.Reason, fmt.Sprint("signal ", code-128)) {
			return fmt.Errorf("ended with %d: %s", code, j.Reason)
		}
	default:
		return fmt.Errorf("ended with %d: %s", code, j.Reason)
	}
	for t, l := range w.asked {
		if !l.over && l.ruling() {
			return fmt.Errorf("question %d has no answer", t)
		}
	}
	for _, n := range w.nodes {
		if n.up && !n.cut && n.pods != [maxPods]*wpod{} { // who is out of reach learns it later
			return fmt.Errorf("pods are left on %s", n.id)
		}
	}
	return nil
}

// Flags of the simulation: go test ./scheduler/conduct -run TestSimulation -seeds 100000;
// -from 4711 -seeds 1 -v replays one seed with its transcript.
var (
	seedsFlag = flag.Uint64("seeds", 0, "number of seeds to simulate (default 1000, 3000 with LAM_TEST_LONG=1)") //nolint:gochecknoglobals // a test flag
	fromFlag  = flag.Uint64("from", 0, "first seed")                                                             //nolint:gochecknoglobals // a test flag
)

func TestSimulation(t *testing.T) {
	tier.Cluster(t)
	defer debug.SetGCPercent(debug.SetGCPercent(1000))
	seeds := *seedsFlag
	if seeds == 0 {
		seeds = tier.Pick[uint64](1000, 300)
		if os.Getenv("LAM_TEST_LONG") != "" {
			seeds = 3000
		}
	}
	if testing.Short() {
		seeds = min(seeds, 200)
	}
	if seeds == 1 {
		var trace strings.Builder
		_, err := simulate(*fromFlag, &trace)
		t.Logf("seed %d: %v\n%s", *fromFlag, err, trace.String())
	}
	var next, bad atomic.Uint64
	bad.Store(math.MaxUint64)
	type sums struct {
		ends                                       map[int]int
		released, commits, restarts, shared, moves int
	}
	workers := make([]sums, runtime.GOMAXPROCS(0))
	var wg sync.WaitGroup
	for i := range workers {
		s := &workers[i]
		s.ends = map[int]int{}
		wg.Go(func() {
			for bad.Load() == math.MaxUint64 {
				n := next.Add(1) - 1
				if n >= seeds {
					return
				}
				w, err := simulate(*fromFlag+n, nil)
				if err != nil {
					bad.Store(*fromFlag + n)
					return
				}
				s.moves += w.moves
				s.ends[*w.st.Jobs[1].ExitCode]++
				s.released, s.commits, s.restarts, s.shared = s.released+w.released, s.commits+w.commits, s.restarts+w.restarted, s.shared+w.shared
			}
		})
	}
	wg.Wait()
	if seed := bad.Load(); seed != math.MaxUint64 {
		var trace strings.Builder
		_, err := simulate(seed, &trace)
		t.Fatalf("seed %d: %v\n%s", seed, err, tail(trace.String(), 1500))
	}
	all := sums{ends: map[int]int{}}
	for _, s := range workers {
		all.moves += s.moves
		for code, n := range s.ends {
			all.ends[code] += n
		}
		all.released, all.commits, all.restarts, all.shared = all.released+s.released, all.commits+s.commits, all.restarts+s.restarts, all.shared+s.shared
	}
	t.Logf("%d seeds, ends %v, %d commits, %d pods released, %d restarts, %d times on shared nodes, %d moves", seeds, all.ends, all.commits, all.released, all.restarts, all.shared, all.moves)
	if seeds >= 100 && (all.ends[0] == 0 || all.released == 0 || all.commits == 0 || all.restarts == 0 || all.shared == 0 || all.moves == 0) {
		t.Error("the simulation does not reach everything")
	}
}

// TestSeedsReplay: a seed gives the same story to the letter each time.
func TestSeedsReplay(t *testing.T) {
	for seed := range uint64(20) {
		var one, two strings.Builder
		_, err1 := simulate(seed, &one)
		_, err2 := simulate(seed, &two)
		if one.String() != two.String() || fmt.Sprint(err1) != fmt.Sprint(err2) {
			t.Fatalf("seed %d tells two stories: %v, %v", seed, err1, err2)
		}
	}
}

func tail(s string, n int) string {
	lines := strings.Split(s, "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
