package selftest

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/lamd/doctor"
)

func workingSite() *siteFindings {
	return &siteFindings{
		request: Request{Submit: "sbatch", Options: []string{"-N", "3", "--comment=a b"}, Spares: -1},
		dir:     "/work", storeDir: "/scratch", launcher: "mpirun", spares: 1,
		plain: jobOutcome{host: "n1", checks: []doctor.Result{}, shape: shape{6, 3, 256e9}, latency: 10, rate: 2e9},
		protected: protectedOutcome{
			jobOutcome: jobOutcome{shape: shape{4, 2, 256e9}, latency: 12.5, rate: 1.5e9},
			stage:      stageEnd, recovery: 7 * time.Second, requeue: 3 * time.Minute,
			checkpoint: Checkpoint{Bytes: 512e6, Took: 512 * time.Millisecond},
		},
	}
}

func screenOf(f *siteFindings) string {
	var screen strings.Builder
	for _, r := range f.results() {
		fmt.Fprintf(&screen, "%s|%s|%s|%s\n", r.Check, r.Status, r.Detail, r.Cure)
	}
	return screen.String()
}

func TestVerdictsOfWorkingSite(t *testing.T) {
	const want = `plain job|OK|6 ranks on 3 nodes, started by mpirun|
protected job|OK|4 ranks on 2 nodes: output and files equal those of the plain job|
loss of a node|OK|it continued on a spare, 7s after its processes on one node were killed|
requeue|OK|it resumed from its last checkpoint in another run, after 3m|
latency|OK|12.5 us between nodes, against 10.0 us plain: 1.25 times|
bandwidth|OK|1500 MB/s between nodes, against 2000 MB/s plain: 0.75 times|
checkpoint|OK|1000 MB/s to /scratch: 512.0MB in 512ms|
half a node|OK|at that rate, 128.0GB on each of 2 nodes take 4m16s to write; expect a checkpoint every 1h25m|
options|OK|lam sbatch --lam-spares=1 -N 3 --comment='a b' job.sh|
`
	if got := screenOf(workingSite()); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestVerdictsOfFaults(t *testing.T) {
	adapter := doctor.Result{Check: "site's libfabric", Status: doctor.OK, Detail: "cxi: two processes carry data with --fabric ofi"}
	wrong := func(o *jobOutcome) {
		o.results = map[string]string{"the output": "step 1 right\nstep 2 right\nstep 3 right\n", "the file history": "1\n2\n2\n3\n"}
		o.err = o.checkResults()
	}
	for name, c := range map[string]struct {
		plant        func(*siteFindings)
		want, absent string
	}{
		"a file is not rolled back": {
			func(f *siteFindings) { wrong(&f.protected.jobOutcome) },
			`protected job\|missing\|the file history is wrong: "1\\n2\\n2\\n3\\n" instead of .*do not rely on lampause in /work`, "equal|options",
		},
		"the plain job is wrong": {func(f *siteFindings) { wrong(&f.plain) }, `plain job\|missing\|.*fails without lampause.*MPIEXEC`, "protected job"},
		"no recovery": {
			func(f *siteFindings) { f.protected.stage, f.protected.err = stageLoss, errHangs },
			`loss of a node\|missing\|no progress(.|\n)*checkpoint\|OK`, "equal|requeue|latency|options",
		},
		"no requeue": {
			func(f *siteFindings) {
				f.protected.stage, f.protected.err, f.protected.output = stageRequeue, errors.New("it has ended"), "step 1 right\nlam: \x1b[2Jrefused\n"
			},
			`requeue\|missing\|.*printed:\n    lam: \S+refused\nloss of a node\|OK`, "\x1b|step 1",
		},
		"slow without an adapter": {func(f *siteFindings) { f.protected.latency = 30 }, `latency\|warn\|.*3.00 times.*docs/cluster.md`, "--fabric"},
		"slow beside an adapter": {
			func(f *siteFindings) { f.protected.rate, f.plain.checks = 1e8, []doctor.Result{adapter} },
			`bandwidth\|warn\|.*again with --fabric=ofi(.|\n)*lam sbatch --lam-spares=1 --fabric=ofi -N`, `latency\|warn`,
		},
		"slow beside a provider for IP": {
			func(f *siteFindings) {
				f.protected.rate, f.plain.checks = 1e8, []doctor.Result{{Check: adapter.Check, Status: doctor.OK, Detail: adapter.Detail + ", over IP"}}
			},
			`bandwidth\|warn`, "--fabric",
		},
		"a disturbed plain job": {func(f *siteFindings) { f.plain.latency = 3890 }, `latency\|warn\|.*probably disturbed`, "slower"},
		"slow within a node": {
			func(f *siteFindings) { f.plain.shape.nodes, f.protected.shape.nodes, f.protected.latency = 1, 1, 30 },
			`latency\|warn\|.*within a node.*mpi-settings`, "rdma",
		},
		"fast beside an adapter": {func(f *siteFindings) { f.plain.checks = []doctor.Result{adapter} }, "options", "--fabric"},
		"one node beside the spare": {
			func(f *siteFindings) { f.plain.shape.nodes, f.protected.shape.nodes = 2, 1 },
			`loss of a node\|warn\|not tried(.|\n)*latency\|warn\|not measured`, "bandwidth",
		},
		"a warning among routine messages": {
			func(f *siteFindings) {
				f.protected.output = "lam: job 2: lost node n2; rolling back to epoch 1\nlam: a slow switch\nlam: job 2 (script): 1 recovery; 1 restart\n"
			},
			`warnings\|warn\|.*:\n    lam: a slow switch\noptions`, "epoch",
		},
		"a job stays": {func(f *siteFindings) { f.left = errors.New("job 2 has not left the queue") }, `cleanup\|warn\|job 2`, "missing"},
	} {
		f := workingSite()
		c.plant(f)
		if got := screenOf(f); !regexp.MustCompile(c.want).MatchString(got) || regexp.MustCompile(c.absent).MatchString(got) {
			t.Errorf("%s:\n%s\nwant %s, without %s", name, got, c.want, c.absent)
		}
	}
}
