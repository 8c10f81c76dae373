package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// lateSteps is a run of testdata/latestep.py: a Python driver that starts its steps through nested shells.
type lateSteps struct {
	frontEnd, shape string
	steps           int
	without         string // features of the kernel
}

func (l lateSteps) String() string {
	return strings.TrimSuffix(fmt.Sprintf("%s-%s-%s", l.frontEnd, l.shape, l.without), "-")
}

// TestLateStepsRollBack: however many steps with large files a job has had, the last one's are rolled back after a crash.
// About 20 filters fit into a process.
func TestLateStepsRollBack(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	progtest.SkipIfBlocksAreShared(t)
	for _, l := range tier.Sample(t, 2, []lateSteps{
		{"batch", "same", 100, ""},
		{"batch", "numbers", 100, ""},
		{"batch", "orphans", 30, ""},
		{"batch", "heir", 2, ""},
		{"batch", "small", 1, ""},
		{"batch", "same", 30, "rhel8"},
		{"mpirun", "same", 30, ""},
		{"mpirun", "numbers", 30, ""},
		{"mpirun", "numbers", 30, "rhel8"},
	}, lateSteps.String) {
		t.Run(l.String(), func(t *testing.T) { asOneUser(t, l.run) })
	}
}

func (l lateSteps) run(t *testing.T, u user) {
	c := prepare(t, u)
	f := &frontEnd{stoppedJob: &stoppedJob{cluster: c, work: c.dir + "/work"}, batch: l.frontEnd == "batch", options: []string{"--launcher", "pmi"}}
	c.must("/bin/mkdir", f.work)
	f.env = append(f.env, "LAM_KERNEL_WITHOUT="+l.without)
	for _, path := range []string{"testdata/latestep.py", "../../include/lampause.py"} {
		text, err := os.ReadFile(path)
		formattest.Must(t, err)
		f.put(f.dir, filepath.Base(path), string(text))
	}
	if f.batch {
		f.pass("ask")
	}
	f.launch("/usr/bin/python3", f.dir+"/latestep.py", l.shape, strconv.Itoa(l.steps))
	f.pass("a")
	want := "at a\n"
	for n := 1; n <= l.steps; n++ {
		gate := fmt.Sprintf("step%d.", n)
		f.run.awaitText(gate)
		f.checkpointStep(n)
		f.pass(gate)
		want += "at " + gate + "\n"
	}
	f.run.awaitText("at b")
	if got := f.run.out.String(); !strings.HasPrefix(got, want+"at b") {
		t.Errorf("before the crash:\n%s", got)
	}
	if epoch, room := newestRoom(f.cluster); epoch == "" || room > 32<<20 && l.shape != "small" { // those are copied at their first write
		t.Errorf("the journal %q takes %d bytes, want no copy of the data or of the log", epoch, room)
	}
	if said := f.run.err.String(); strings.Contains(said, "writes to all descriptors") != (l.shape == "numbers") {
		t.Errorf("only different numbers use up the filters, and the user is told:\n%s", said)
	}
	if want, got := want+"at b\nvalues {1} log 104857605\n", f.finish("b", 0); got != want {
		t.Errorf("output:\n%swant:\n%s", got, want)
	}
}

// checkpointStep takes checkpoint n. A batch job has asked for it.
func (f *frontEnd) checkpointStep(n int) {
	if !f.batch {
		f.must("lam", "checkpoint", "1")
		return
	}
	f.await(releaseWait, "the checkpoint of a step", func() bool {
		found, err := filepath.Glob(fmt.Sprintf("%s/.lam/*/*/%d/COMMITTED", f.work, n))
		return err == nil && len(found) > 0
	})
}
