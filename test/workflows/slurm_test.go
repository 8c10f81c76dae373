package workflows

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
)

// workflow is a shell script that has a tool run two programs, with a time limit of 1440 minutes.
type workflow struct {
	name   string
	nodes  int // that its jobs take at most
	script string
}

// crossLimit runs the workflows side by side on one Slurm.
func crossLimit(t *testing.T, workflows ...workflow) {
	var stories []slurmtest.Story
	nodes := 0
	for _, w := range workflows {
		stories = append(stories, slurmtest.Story{Name: w.name, Nodes: 2 * w.nodes, Tell: w.equalsPlainRun})
		nodes += 2 * w.nodes
	}
	c := slurmtest.StartSite(t, nodes, "KillWait=10")
	install(t, c.Dir)
	c.Beside(t, stories...)
}

// reserve keeps the jobs to the story's nodes, as the tools submit by themselves.
func (w workflow) reserve(t *testing.T, c *slurmtest.Cluster) (end func()) {
	reservation := "ReservationName=" + w.name
	c.Control("create", reservation, "Nodes="+strings.Join(c.Nodes, ","), "Users="+c.User.Username, "StartTime=now", "Duration=UNLIMITED")
	return func() {
		must(t, c.Command("scancel", "--reservation="+w.name).Run())
		c.Control("delete", reservation)
	}
}

func (w workflow) equalsPlainRun(t *testing.T, c *slurmtest.Cluster) {
	drained := map[string]bool{}
	defer func() {
		for nodes := range drained {
			c.Control("update", "NodeName="+nodes, "State=UNDRAIN")
		}
	}()
	defer w.reserve(t, c)()
	want := w.play(t, c, "plain", withoutLam(w.script), func(*run, []string) {})
	// On a busy machine, the last checkpoints of all jobs at once can outlast the measured margin.
	short := "export LAM_BATCH_MARGIN=25s\n" + strings.ReplaceAll(w.script, "=1440", "=1")
	got := w.play(t, c, "protected", short, func(_ *run, ids []string) {
		restarts := map[string]string{}
		for _, id := range ids {
			job := c.Await(id, limit, "RUNNING")
			restarts[id], drained[job["NodeList"]] = job["Restarts"], true
			c.Control("update", "NodeName="+job["NodeList"], "State=DRAIN", "Reason=test") // the next run gets other nodes
		}
		for _, id := range ids {
			c.Until(id, limit, "requeued", func(job map[string]string) bool { return job["Restarts"] != restarts[id] })
		}
	})
	wantEqual(t, got, want)
}

// play runs a script and returns its result. It calls midway with the jobs, between the two phases.
func (w workflow) play(t *testing.T, c *slurmtest.Cluster, name, script string, midway func(r *run, ids []string)) string {
	t.Helper()
	r := start(t, c.Command("env", "SBATCH_RESERVATION="+w.name, "sh"), filepath.Join(c.Dir, name), script)
	r.awaitPrograms()
	out, err := c.Command("squeue", "--noheader", "--format=%i", "--reservation="+w.name).Output()
	ids := strings.Fields(string(out))
	if err != nil || len(ids) == 0 {
		t.Fatalf("squeue lists no jobs: %v", err)
	}
	midway(r, ids)
	r.setPhase("second")
	for _, id := range ids {
		c.Await(id, limit, "COMPLETED")
	}
	result := r.result()
	if left := r.glob(".lam/*/*/*"); len(left) > 0 {
		t.Errorf("the jobs have left %q", left)
	}
	return result
}
