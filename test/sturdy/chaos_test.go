package sturdy

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

//nolint:gochecknoglobals // flags of the test binary, which ./run chaos passes on
var (
	chaosFor  = flag.Duration("for", 0, "chaos: begin new rounds for so long")
	chaosSeed = flag.Uint64("seed", 0, "chaos: the seed of the only round, or with -for of the first")
	chaosLogs = flag.String("logs", "", "chaos: directory that keeps the logs of rounds that failed")
)

// The kinds of faults.
const (
	outage     = "outage"
	lossy      = "lossy link"
	stopped    = "node stops at MPI's start"
	killed     = "rank killed in a checkpoint"
	fullTmp    = "full /tmp"
	fullMemory = "full memory"
)

// loop starts a program again and again, until the test has made a file outside of the job's directory.
const loop = `#!/bin/bash
set -e
export TMPDIR=/dev/shm # a full /tmp would end any job that uses it
for ((i = 1; ; i++)); do
	%s -n 8 -k 4 -m 300000 -u 100000 </dev/null >part
	echo "turn $i: $(cat part)" | tee -a table
	[ ! -e ../../stop ] || break
done
`

// TestBatchChaos plays rounds in which a job of lam sbatch and one of sbatch suffer the same faults on the same nodes.
func TestBatchChaos(t *testing.T) {
	tier.Site(t)
	c := startSite(t, 6, "SlurmdTimeout=300")
	seed, end := cmp.Or(*chaosSeed, 1), time.Now().Add(*chaosFor)
	if *chaosFor > 0 && *chaosSeed == 0 {
		seed = 1 + rand.Uint64N(1e9) //nolint:gosec // no secret
	}
	all := &tally{faults: map[string]int{}}
	for more := true; more; more = time.Now().Before(end) {
		var stories []slurmtest.Story
		for range 1 + min(1, int(*chaosFor)) {
			r := &round{tally: all, seed: seed, rnd: rand.New(rand.NewPCG(seed, 0))} //nolint:gosec // it has to repeat
			stories, seed = append(stories, slurmtest.Story{Name: fmt.Sprint(seed), Nodes: 2 + r.rnd.IntN(2), Tell: r.play, Leaves: ".*"}), seed+1
		}
		c.Beside(t, stories...)
	}
	fmt.Printf("\n%s\n", all)
}

// tally counts over all rounds.
type tally struct {
	mu                       sync.Mutex
	faults                   map[string]int
	rounds, failed, outlived int
	delays                   [2][]time.Duration // from the end of an outage to the end of a step, of the plain and the protected job
}

func (y *tally) note(change func()) {
	y.mu.Lock()
	defer y.mu.Unlock()
	change()
}

func (y *tally) String() string {
	var kinds []string
	sum := 0
	for _, k := range slices.Sorted(maps.Keys(y.faults)) {
		kinds, sum = append(kinds, fmt.Sprintf("%s %d", k, y.faults[k])), sum+y.faults[k]
	}
	text := fmt.Sprintf("%d rounds, of which %d failed; the plain job died or hung %d times.\n%d faults: %s.", y.rounds, y.failed, y.outlived, sum, strings.Join(kinds, ", "))
	for i, d := range y.delays {
		if slices.Sort(d); len(d) > 0 {
			text += fmt.Sprintf("\nAfter an outage, the %s job ended its next step in %.1f s (median), at most %.1f s.", []string{"plain", "protected"}[i], d[len(d)/2].Seconds(), d[len(d)-1].Seconds())
		}
	}
	return text
}

// round is one pair of jobs. All of it happens on one goroutine.
type round struct {
	*tally
	t            *testing.T
	c            *slurmtest.Cluster
	seed         uint64
	rnd          *rand.Rand
	program      string    // a name of its own, by which its ranks are found
	scripts, ids [2]string // of the plain and the protected job
}

func dirs() [2]string { return [2]string{"plain/work", "protected/work"} }

func (r *round) play(t *testing.T, c *slurmtest.Cluster) {
	r.t, r.c, r.program = t, c, fmt.Sprint("p", r.seed)
	defer r.finish()
	mpi := []string{"mpich", "openmpi"}[r.seed%2]
	line := map[string]string{"mpich": "mpiexec.mpich ", "openmpi": "mpirun.openmpi --bind-to none --mca mpi_yield_when_idle 1 "}[mpi]
	t.Logf("%s on %v", mpi, c.Nodes)
	want := undisturbed(t, c, mpi)
	for i, name := range []string{"plain", r.program} {
		exe := filepath.Join(c.Dir, dirs()[i], name)
		run(t, c, "install", "-D", "../pairs."+mpi, exe)
		r.scripts[i] = fmt.Sprintf(loop, line+exe)
		r.submit(i)
	}
	c.Await(r.ids[1], limit, "RUNNING")
	for n := range tier.Pick(10, 3) {
		r.strike(n == 0)
	}
	run(t, c, "touch", "stop")
	if job := c.Until(r.ids[1], limit, "over", ended); job["JobState"] != "COMPLETED" || job["Restarts"] != "0" {
		t.Fatalf("the job is %s after %s requeues", job["JobState"], job["Restarts"])
	}
	var table string
	for i := range r.steps(1) {
		table += fmt.Sprintf("turn %d: %s", i+1, want)
	}
	if got := read(c, dirs()[1]+"/table"); got != table {
		t.Errorf("wrong table: %s", progtest.Difference(table, got))
	}
}

func (r *round) submit(job int) {
	command := slices.Concat([]string{"env", "--chdir=" + dirs()[job]}, []string{"lam"}[:job], []string{"sbatch"})
	r.ids[job] = r.c.SubmitBy(command, r.scripts[job], slurmtest.On(r.c.Nodes), "--ntasks-per-node=1", "--output=log")
}

// undisturbed returns the output of the program.
func undisturbed(t *testing.T, c *slurmtest.Cluster, mpi string) string {
	t.Helper()
	return run(t, c, "env", "-u", "UCX_NET_DEVICES", "OMPI_MCA_rmaps_base_oversubscribe=1", "mpiexec."+mpi, "-n", fmt.Sprint(len(c.Nodes)), "../pairs."+mpi, "-n", "8", "-k", "4", "-m", "300000")
}

func (r *round) finish() {
	r.note(func() {
		r.rounds++
		if r.t.Failed() {
			r.failed++
		}
	})
	if r.t.Failed() {
		r.t.Logf("./run chaos --batch --seed %d; the job's log ends:\n%s", r.seed, tail(read(r.c, dirs()[1]+"/log")))
	}
	for _, node := range r.c.Nodes {
		if r.t.Failed() && *chaosLogs != "" {
			logs, _ := r.c.On(node, "sh", "-c", "find /tmp/.lam-* -name '*.log' | xargs tail -n 400").Output() // they go with the job
			_ = os.WriteFile(fmt.Sprintf("%s/%d.%s.log", *chaosLogs, r.seed, node), logs, 0o600)
		}
	}
}

func (r *round) steps(job int) int { return strings.Count(read(r.c, dirs()[job]+"/table"), "turn ") }

func (r *round) between(least, most time.Duration) time.Duration {
	return least + time.Duration(r.rnd.Int64N(int64(most-least)))
}

// strike deals one fault, and waits until both jobs have gone on. The first one comes while they start.
func (r *round) strike(first bool) {
	kinds := []string{outage, outage, outage, outage, lossy, lossy, stopped, stopped, killed, fullTmp, fullMemory}
	if first {
		kinds = kinds[:8]
	}
	kind, node := kinds[r.rnd.IntN(len(kinds))], r.c.Nodes[r.rnd.IntN(len(r.c.Nodes))]
	lasts, withCheckpoint := r.between(time.Second, 20*time.Second), r.rnd.IntN(3) == 0 && !first
	if kind == stopped {
		lasts = r.between(time.Second, 3*time.Second)
		time.Sleep(r.between(0, 300*time.Millisecond))
	} else {
		time.Sleep(r.between(0, 2*time.Second))
	}
	r.t.Logf("%s: %s on %s for %.1f s, checkpoint %v", time.Now().Format(time.TimeOnly), kind, node, lasts.Seconds(), withCheckpoint)
	if withCheckpoint && kind != killed {
		order := r.orderCheckpoint()
		defer order.Wait() //nolint:errcheck // the fault may fail it
	}
	switch kind {
	case outage:
		r.c.DropPackets(node, 1, lasts)
	case lossy:
		r.c.DropPackets(node, 0.1+0.4*r.rnd.Float64(), lasts/2)
	case stopped:
		thaw := r.c.Freeze(node)
		time.Sleep(lasts)
		thaw()
	case killed:
		if !r.killInCheckpoint() {
			return
		}
	case fullTmp:
		free := r.c.FillTmp(node)
		defer free()
		time.Sleep(lasts / 4)
	case fullMemory:
		r.c.FillMemory(node)
	}
	r.note(func() { r.faults[kind]++ })
	r.awaitSteps(kind == outage && !first)
}

// orderCheckpoint returns when the job has taken the order, or has had time enough.
func (r *round) orderCheckpoint() *exec.Cmd {
	order := r.c.Command("lam", "checkpoint", r.ids[1])
	if err := order.Start(); err != nil {
		r.t.Fatal(err)
	}
	for begin, seen := time.Now(), false; time.Since(begin) < 5*time.Second; time.Sleep(time.Millisecond) {
		open, _ := filepath.Glob(filepath.Join(r.c.Dir, dirs()[1], ".lam/*/*/order.checkpoint.*")) // the pattern is good
		if seen = seen || len(open) > 0; seen && len(open) == 0 {
			break
		}
	}
	time.Sleep(r.between(0, 100*time.Millisecond))
	return order
}

// killInCheckpoint kills a rank while it is frozen. The script fails as a plain one would, and its owner resumes it.
func (r *round) killInCheckpoint() (hit bool) {
	run(r.t, r.c, "lam", "checkpoint", r.ids[1])
	for try := 0; !hit && try < 5; try++ {
		order := r.c.Command("lam", "checkpoint", r.ids[1])
		if err := order.Start(); err != nil {
			r.t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- order.Wait() }()
		for len(done) == 0 && !hit {
			hit = killFrozen(r.program)
		}
		if err := <-done; err != nil && !hit {
			r.t.Logf("lam checkpoint: %v", err)
		}
	}
	if hit {
		r.c.Await(r.ids[1], limit, "FAILED")
		r.ids[1] = strings.TrimSpace(run(r.t, r.c, "lam", "resume", "--parsable", r.ids[1]))
		r.c.AwaitText(dirs()[1]+"/log", "goes on from checkpoint", limit)
		r.c.Await(r.ids[1], limit, "RUNNING")
	}
	return hit
}

// killFrozen kills a process of that name if one is stopped by its tracer.
func killFrozen(name string) bool {
	time.Sleep(2 * time.Millisecond)
	all, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is good
	return slices.ContainsFunc(all, func(path string) bool {
		text, _ := os.ReadFile(path) // it may have ended
		var pid int
		_, err := fmt.Sscanf(string(text), "%d ("+name+") t ", &pid)
		return err == nil && syscall.Kill(pid, syscall.SIGKILL) == nil
	})
}

// awaitSteps waits until each job has ended a step. A plain one that has died or hangs is replaced.
func (r *round) awaitSteps(timed bool) {
	begin, before, done := time.Now(), [2]int{r.steps(0), r.steps(1)}, [2]bool{}
	for look := 0; !done[0] || !done[1]; look++ {
		time.Sleep(50 * time.Millisecond)
		for i := range done {
			now := r.steps(i)
			if before[i] = min(before[i], now); !done[i] && now > before[i] { // a restart takes lines back
				if done[i] = true; timed {
					r.note(func() { r.delays[i] = append(r.delays[i], time.Since(begin)) })
				}
			}
			if done[i] || look%40 != 39 {
				continue
			}
			job := r.c.Job(r.ids[i])
			switch state := job["JobState"]; {
			case (state == "RUNNING" || state == "PENDING") && job["Restarts"] == "0" && time.Since(begin) < []time.Duration{limit / 6, limit}[i]:
			case i == 1:
				r.t.Fatalf("%v after the fault the job is %s, with %s requeues", time.Since(begin), state, job["Restarts"])
			default:
				r.t.Logf("the plain job is %s, and has not gone on", state)
				run(r.t, r.c, "scancel", "--quiet", r.ids[0])
				r.submit(0)
				done[0] = true
				r.note(func() { r.outlived++ })
			}
		}
	}
}
