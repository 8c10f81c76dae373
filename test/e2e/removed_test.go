package e2e

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// removalSteps is how many gates the scripts of this file have. They get the faults of runRemovals.
const removalSteps = 6

// removalPrelude begins a script for bash. Its gate starts no process, so that a rollback in place is possible.
const removalPrelude = `rank=${PMI_RANK:-0}; mkfifo $TMPDIR/idle$$; exec 299<>$TMPDIR/idle$$
gate() { echo "$rank at $1"; until [ -e $GATES/$1 ]; do read -t 0.05 -u 299 || :; done; }
`

// A job that removes or replaces its open files gets every checkpoint, and the results of a plain run.
func TestRemovedOpenFiles(t *testing.T) {
	tier.Cluster(t)
	for _, name := range tier.Names(t, 2, "descriptors", "mappings", "scratch", "shared") {
		script, err := os.ReadFile("testdata/removed/" + name + ".sh")
		formattest.Must(t, err)
		t.Run(name, func(t *testing.T) { compareRemovals(t, string(script), name == "descriptors") })
	}
}

func TestRandomFileScripts(t *testing.T) {
	tier.Cluster(t)
	first, _ := strconv.ParseUint(os.Getenv("LAM_TEST_SEED"), 10, 64) // 0 if it is not set
	count := tier.Pick[uint64](3, 1)
	if os.Getenv("LAM_TEST_LONG") != "" {
		count = 15
	}
	for i := range count {
		t.Run(fmt.Sprint(first+i), func(t *testing.T) {
			script := progtest.MakeFileScript(first+i, removalSteps)
			if compareRemovals(t, script, false); t.Failed() {
				t.Log(script)
			}
		})
	}
}

// compareRemovals runs a script plainly and with faults, under lam batch and on two nodes. With inPlace, the
// ranks must move live, and the survivor of a loss must not be rebuilt.
func compareRemovals(t *testing.T, script string, inPlace bool) {
	for i, name := range []string{"batch", "mpirun"} {
		t.Run(name, func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				f := &frontEnd{stoppedJob: &stoppedJob{cluster: prepare(t, u)}, batch: name == "batch"}
				f.put(f.dir, "job.sh", removalPrelude+script)
				f.must("/bin/bash", "-ec", `mkdir -p {calm,faults}/{work,far} open; touch open/{1..9}`)
				f.must(progtest.NeedMPI(t), "-n", fmt.Sprint(i+1), "-wdir", f.dir+"/calm/work", "env", "GATES="+f.dir+"/open", "bash", f.dir+"/job.sh")
				f.work, f.line = f.dir+"/faults/work", []string{"lam", "batch"}
				if !f.batch {
					f.bootAgain(2, 1)
					f.line = []string{"mpirun", "-n", "2", "-ppn", "1", "--ckpt-interval", "1h"}
					if inPlace { // only the private directory moves live
						f.line = append(f.line, "-x", "TMPDIR=")
					}
				}
				f.line = append(f.line, "env", "GATES="+f.dir, "bash", f.dir+"/job.sh")
				runRemovals(f, i+1)
				for _, dir := range []string{"/work", "/far"} {
					if d := cmp.Diff(filesBelow(t, f.dir+"/calm"+dir), filesBelow(t, f.dir+"/faults"+dir)); d != "" {
						t.Errorf("other files than after a plain run (-want +got):\n%s%s", d, f.run.err.String())
					}
				}
				if !f.batch && inPlace {
					if all := f.job(1).Bills; len(all) != 3 || len(all[0].Unharmed) > 0 || !all[1].Live || len(all[2].Unharmed) > 0 {
						t.Errorf("want a rollback in place, a live move, and another rollback: %+v", all)
					}
				}
			})
		})
	}
}

// runRemovals takes checkpoints at gates 1, 3, 4 and 6, and returns to them from gates 2 and 5.
func runRemovals(f *frontEnd, ranks int) {
	for step := 1; step <= removalSteps; step++ {
		f.submit()
		for rank := range ranks {
			f.run.awaitText(fmt.Sprint(rank, " at ", step))
		}
		switch crash := slices.Contains([]int{2, 5}, step); {
		case crash && f.batch:
			formattest.Must(f.t, f.run.cmd.Process.Kill())
			f.run.wait()
		case crash:
			f.loseNode(1, 0)
		default:
			f.checkpoint()
		}
		if step == 3 && !f.batch {
			f.checkpoint()
			f.checkpoint() // the journal has dropped its links
			from := f.nodeOf(1, 0)
			f.must("lam", "drain", string(from))
			f.must("lam", "drain", "--off", string(from))
		}
		f.pass(fmt.Sprint(step))
	}
	f.submit()
	f.run.endsWith(0)
}

// failureCounter counts the failures that a check reports.
type failureCounter struct {
	testing.TB
	n int
}

func (c *failureCounter) Errorf(string, ...any) { c.n++ }

// The check for refused checkpoints reads messages, so it has to meet real ones.
func TestRefusedCheckpointIsNoticed(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		c.refusals = []string{"descriptor 9"}
		program := []string{"sh", "-c", gates + "exec 9</proc/self/ns/time; gate end"}
		batch := c.startCommand(time.Minute, "lam", append([]string{"batch", "--lam-interval", "200ms"}, program...)...)
		ranks := c.start(time.Minute, append([]string{"-n", "1", "--ckpt-interval", "200ms"}, program...)...)
		for _, text := range []func() string{batch.err.String, func() string { return c.must("lam", "events", "-o", "json") }} {
			c.await(time.Minute, "a refusal that fails a test", func() bool {
				failures := &failureCounter{TB: t}
				progtest.WantNoRefusal(failures, text())
				return failures.n > 0
			})
		}
		c.must("/bin/mkdir", "end")
		batch.endsWith(0)
		ranks.endsWith(0)
	})
}
