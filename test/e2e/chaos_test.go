package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/chaos"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

//nolint:gochecknoglobals // flags of the test binary, which ./run chaos passes on
var (
	chaosFor  = flag.Duration("for", 0, "chaos: begin new rounds for so long")
	chaosSeed = flag.Uint64("seed", 0, "chaos: the seed of the only round, or with -for of the first")
	chaosLogs = flag.String("logs", "", "chaos: directory that keeps the logs of rounds that failed")
)

// patience is how long a job may take to be protected again, or to end, when no fault is left.
const patience = 2 * time.Minute

// TestChaos plays the plans of test/chaos, each on a cluster of its own: a few fixed ones,
// or those that ./run chaos asks for.
func TestChaos(t *testing.T) {
	tier.Cluster(t)
	users := usersHere(t)
	interrupt, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	calm := map[string]result{}
	var rounds []chaos.Round
	began := time.Now()
	for seed := range seeds(t) {
		r := &round{Round: chaos.Round{Plan: chaos.New(seed), Verdict: chaos.Skipped}, calm: calm}
		u := users[len(users)-1]
		if r.Plan.Privileged {
			u = users[0]
		}
		passed := t.Run(fmt.Sprint(seed), func(t *testing.T) { r.play(interrupt, t, u) })
		if interrupt.Err() != nil {
			break
		}
		if !passed && !r.Verdict.Failed() {
			r.Verdict = chaos.Broken
		}
		rounds = append(rounds, r.Round)
	}
	fmt.Printf("\n%s\n", chaos.Summary(rounds, time.Since(began)))
	if (len(rounds) > 1 || len(rounds) == 1 && *chaosSeed == 0) && !slices.ContainsFunc(rounds, func(r chaos.Round) bool { return len(r.Faults) > 0 }) {
		t.Error("no fault has hit anything")
	}
}

// wideEvery is after how many rounds one with full nodes follows.
const wideEvery = 8

// seeds yields those that the flags ask for.
func seeds(t *testing.T) iter.Seq[uint64] {
	if *chaosFor == 0 && *chaosSeed == 0 {
		fixed := []uint64{4, 368076} // short ones, with nine kinds of faults
		if !tier.Sampled() {
			fixed = append(fixed, chaos.Wide+1)
		}
		return slices.Values(tier.Sample(t, 1, fixed, func(seed uint64) string { return fmt.Sprint(seed) }))
	}
	return func(yield func(uint64) bool) {
		end := time.Now().Add(*chaosFor)
		for seed := cmp.Or(*chaosSeed, 1+rand.Uint64N(1e9)); yield(seed) && time.Now().Before(end); {
			if seed%wideEvery == 0 && seed < chaos.Wide && (!yield(chaos.Wide+seed) || time.Now().After(end)) {
				return
			}
			seed++
		}
	}
}

// round is a plan being played. All of it happens on one goroutine.
type round struct {
	chaos.Round
	*cluster
	calm   map[string]result // of undisturbed runs, by their arguments; shared by all rounds
	id     job.ID
	client *run // mpirun, or the lam attach that took its place
	disks  map[job.NodeID]*disk
	others neighbours
}

// result is what a job leaves.
type result struct{ output, files string }

// play boots the cluster, starts the job, deals the blows and waits for the end.
func (r *round) play(interrupt context.Context, t *testing.T, u user) {
	p := r.Plan
	t.Log(p)
	r.cluster = prepare(t, u)
	r.mountDisks()
	t.Cleanup(r.keepLogs)
	slow, quick := r.programs()
	r.bootAgain(p.Pods, p.Spares, "--slots", fmt.Sprint(max(2, p.PerPod)))
	if p.Firewall {
		admitOnlyClusterPorts(r.cluster)
	}
	want := r.undisturbedResult(quick)
	r.others.cluster = boot(t, u, 1, 2)
	r.id++
	r.client = r.startIn("work", slow, "--replicas", fmt.Sprint(p.Replicas), "--ckpt-interval", p.Interval.String(),
		"--output", p.Output, "--backing", p.Backing)
	r.others.begin(filepath.Join(r.dir, "work"), u, p.Seed)
	r.await(patience, "the job", func() bool { return r.job(r.id).Job.Job == r.id || r.client.ended() })
	var end chaos.End
	over := func() bool { return r.client.ended() || interrupt.Err() != nil }
	for _, b := range p.Blows {
		if end.Hung = !b.Early && !eventually(patience, r.protectedAnew(over)); end.Hung {
			break
		}
		r.others.disturb()
		time.Sleep(b.After)
		if over() || !r.deal(b) {
			break
		}
		end.Blows++
	}
	end.Hung = end.Hung || !eventually(patience, over)
	if interrupt.Err() != nil {
		t.Skip("interrupted")
	}
	r.judge(end, want)
}

// judge gives the round its verdict.
func (r *round) judge(end chaos.End, want result) {
	r.Recoveries = r.job(r.id).Recoveries
	if err := r.others.collect(); err != nil {
		end.Harmed = true
		r.t.Log(err)
	}
	var got result
	if !end.Hung {
		end.Code, got = r.resultOf(r.client, "work")
		end.Same, end.Overrun = got == want, overran(r.client.err.String())
	}
	r.Verdict = r.Plan.Judge(end)
	r.t.Logf("%s: exit code %d after %d blows and %d recoveries", r.Verdict, end.Code, end.Blows, r.Recoveries)
	if r.Verdict == chaos.Wrong {
		r.t.Logf("output: %s\nfiles: %s", progtest.Difference(want.output, got.output), progtest.Difference(want.files, got.files))
	}
	if r.Verdict.Failed() {
		r.t.Fail()
	}
}

// protectedAnew returns what tells that all nodes are alive, and that an epoch which was begun
// since then is on as many as the job asks for; or that there is nothing to wait for.
func (r *round) protectedAnew(over func() bool) func() bool {
	var since *job.Epoch
	return func() bool {
		d := r.job(r.id)
		if d.State != job.Running && d.State != job.Checkpointing || len(r.living()) < r.Plan.Nodes() {
			since = nil
			return over()
		}
		if since == nil {
			since = &d.Epoch
		}
		return over() || d.Epoch > *since+1 && d.Protected == "YES"
	}
}

// programs returns the command of the plan's program, which runs for twenty seconds and
// mostly waits, and one with the same result that does not wait.
func (r *round) programs() (slow, quick []string) {
	name, open := strings.CutSuffix(r.Plan.Program, ".openmpi")
	source := map[string]string{"writers": "testdata/writers.c", "crowd": "testdata/crowd.c", "pairs": "../../examples/pairs.c"}[name]
	exe := []string{r.Plan.Program}
	switch _, missing := os.Stat(filepath.Join(r.bins, r.Plan.Program)); {
	case open:
		r.need(openMPI("mpicc"))
		r.buildOpenMPI(source)
		exe = append([]string{"--mca", "mpi_yield_when_idle", "1"}, exe...)
	case (name == "writers" || name == "crowd") && missing != nil:
		if err := progtest.BuildMPI(r.t.Context(), ".", filepath.Join(r.bins, name), "-O1", source); err != nil {
			r.t.Fatal(err)
		}
	case name == "store.py":
		script, err := filepath.Abs("testdata/store.py")
		if err != nil {
			r.t.Fatal(err)
		}
		exe = []string{"--launcher", "pmi", r.need("/usr/bin/python3"), script}
	case name == "habits":
		exe = []string{"sh", r.habits(r.t)}
	}
	paced := func(us int) []string {
		if name == "habits" {
			return append([]string{"-x", "STEPS=50", "-x", fmt.Sprintf("PAUSE=%g", float64(4*us)/1e6)}, exe...)
		}
		return slices.Concat(exe, strings.Fields(map[string]string{
			"pairs":    fmt.Sprint("-n 200 -k 5 -m 300000 -u ", us),
			"window":   fmt.Sprint("-n 200 -k 5 -u ", us),
			"writers":  fmt.Sprint("200 ", us),
			"crowd":    fmt.Sprint("10 ", 80*us), // four times as long, as are its checkpoints
			"lines":    fmt.Sprint("20000 ", us/100, " 500"),
			"store.py": fmt.Sprint("200 ", float64(us)/1e6),
		}[name]))
	}
	return paced(100_000), paced(0)
}

// need skips the round where a program is not installed.
func (r *round) need(program string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		r.t.Skip(err)
	}
	return path
}

// startIn starts a job of the plan's shape in a new directory.
func (r *round) startIn(dir string, program []string, flags ...string) *run {
	dir = filepath.Join(r.dir, dir)
	r.must("/bin/mkdir", dir)
	shape := []string{"-n", fmt.Sprint(r.Plan.Pods * r.Plan.PerPod), "-N", fmt.Sprint(r.Plan.PerPod), "-wdir", dir, "-x", "ALL_PRINT=1"}
	return r.start(time.Hour, slices.Concat(flags, shape, program)...)
}

// undisturbedResult runs the program without checkpoints or faults, unless an earlier round has.
func (r *round) undisturbedResult(program []string) result {
	key := fmt.Sprint(r.Plan.Program, r.Plan.Pods, r.Plan.PerPod)
	if _, known := r.calm[key]; !known {
		r.id++
		r.client = r.startIn("calm", program, "--ckpt-interval", "off")
		r.await(patience, "the end of the undisturbed run", r.client.ended)
		code, res := r.resultOf(r.client, "calm")
		if code != 0 || res.output == "" && r.Plan.Program != "habits" {
			r.t.Fatalf("undisturbed: exit code %d, output %q", code, res.output)
		}
		r.calm[key] = res
	}
	return r.calm[key]
}

// resultOf waits for a job that runs in dir. Lines that name a rank keep their order among
// those of that rank only, as ranks write side by side.
func (r *round) resultOf(client *run, dir string) (code int, res result) {
	code, out := client.wait()
	lines := slices.Collect(strings.Lines(out))
	rank := func(line string) string {
		if r.Plan.Program == "habits" {
			return line // each rank writes one
		}
		rest, ok := strings.CutPrefix(line, "rank ")
		if !ok {
			return ""
		}
		number, _, _ := strings.Cut(rest, " ")
		return number
	}
	slices.SortStableFunc(lines, func(a, b string) int { return strings.Compare(rank(a), rank(b)) })
	return code, result{output: strings.Join(lines, ""), files: progtest.Tree(r.t, filepath.Join(r.dir, dir))}
}

// keepLogs tells how to replay a round that failed, and copies what there is to read of it.
func (r *round) keepLogs() {
	if !r.t.Failed() {
		return
	}
	r.t.Logf("to replay it: ./run chaos --seed %d", r.Plan.Seed)
	if r.client != nil {
		_, _ = r.client.cmd.Process.Kill(), <-r.client.done // it may have ended
		r.t.Logf("%s said:\n%s", r.client.cmd, r.client.err.String())
	}
	if *chaosLogs == "" {
		return
	}
	to := filepath.Join(*chaosLogs, fmt.Sprint(r.Plan.Seed, time.Now().Format("-150405")))
	r.quiet = true
	const gather = `mkdir kept; lam events >kept/events; lam nodes >kept/nodes; lam job "$1" -o json >kept/job
		ps -eo pid,ppid,stat,wchan:20,args --forest >kept/processes; uptime >kept/load; cat >kept/output
		cp -r --parents work r/*.log r/*/*.log r/*/ended r/*/pods/*/pod.log kept`
	cmd := r.command(time.Minute, "/bin/sh", "-c", gather, "sh", r.id.String())
	if r.client != nil {
		cmd.Stdin = strings.NewReader(r.client.out.String())
	}
	_ = cmd.Run() // not all of it is always there
	r.asSelf(`cp -r kept "$1"`, to)
	r.t.Logf("logs are in %s", to)
}
