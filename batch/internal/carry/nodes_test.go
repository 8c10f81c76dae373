package carry_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
)

// Jobs have all cores of their nodes, as these have the same ones: with one each, ranks that poll
// would wait for each other.

// when makes the file ready as soon as a program has a checkpoint. Without --lam-dir, the number 1 would name
// Slurm's first job, which belongs to another story, until the program's cluster is up.
const when = `#!/bin/bash
#SBATCH --nodes=3 --ntasks-per-node=1 --exclusive --no-kill --mem=1000
export BALLAST=100 LAM_CKPT_INTERVAL=500ms
until LAM_RUNTIME_DIR=/tmp/lam-$UID-$SLURM_JOB_ID lam job 1 --lam-dir=none -o json 2>/dev/null | grep -q '"epoch": *[1-9]'; do sleep 0.1; done && touch ready &
`

// protected starts a program with a spare and returns its job when it has a checkpoint.
func protected(t *testing.T, c *slurmtest.Cluster, program string) (id string) {
	t.Helper()
	id = c.Submit(when+"lam srun --lam-spares=1 "+program+"\necho end $?\n", "--output=out")
	c.AwaitFile("ready", limit)
	return id
}

// says returns the output of a job, once that is in one of the states.
func says(t *testing.T, c *slurmtest.Cluster, id string, states ...string) string {
	t.Helper()
	c.Await(id, limit, states...)
	text, err := os.ReadFile(filepath.Join(c.Dir, "out"))
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// sharesNodes: programs side by side, and another job, have the same nodes at the same time, and one
// core of each. That job says mpirun, and neither lam nor how many ranks it wants.
func sharesNodes(t *testing.T, c *slurmtest.Cluster) {
	const job = "#!/bin/bash\n#SBATCH --nodes=3 --ntasks-per-node=1 --no-kill --mem=1500\nexport BALLAST=100\n"
	pair := c.Submit(job+"for i in left right; do lam srun --lam-spares=1 --lam-name=$i turn 100 50000 > $i & done; wait\n", "--output=pair")
	neighbour := c.Submit(job+"mpirun --spares 1 turn 100 50000\n", "--output=neighbour")
	c.Await(neighbour, limit, "COMPLETED")
	c.Await(pair, limit, "COMPLETED")
	want := undisturbed(t, c, "", "2", "env", "BALLAST=100", "turn", "100", "0")
	for _, output := range []string{"left", "right", "neighbour"} {
		wantOutput(t, filepath.Join(c.Dir, output), want)
	}
	for _, step := range c.Usage(neighbour) {
		if step.State == "FAILED" {
			t.Errorf("a step of a job that ended well: %+v", step)
		}
	}
}

// losesNode: a program goes on when a node loses its power, and the next one of the script runs on
// those that are left, without the spare that it asks mpirun for. All of it is in steps of the job,
// counted and limited like these.
func losesNode(t *testing.T, c *slurmtest.Cluster) {
	id := protected(t, c, "turn 100 100000 && mpirun --spares 1 turn 100 30000") // long enough for the accounting, which looks once a second
	if strays := c.Strays(id); len(strays) > 0 {
		t.Errorf("in no step:\n%s", strings.Join(strays, "\n"))
	}
	lost := c.Nodes[1]
	c.PowerOff(lost)
	if said := says(t, c, id, "COMPLETED"); !strings.Contains(said, "1 recovery after the loss of "+lost) {
		t.Errorf("no recovery:\n%s", said)
	}
	want := undisturbed(t, c, "", "2", "env", "BALLAST=100", "turn", "100", "0")
	wantOutput(t, filepath.Join(c.Dir, "out"), want+want+"end 0\n")
	counted := 0
	for _, step := range c.Usage(id) {
		if step.CPU > "00:00.1" && step.Memory > 100 {
			counted++
		}
	}
	if counted < 2 {
		t.Errorf("the ranks are not counted: %+v", c.Usage(id))
	}
}

// isCancelled: a program ends in order with its job.
func isCancelled(t *testing.T, c *slurmtest.Cluster) {
	id := protected(t, c, "turn 100000 10000")
	c.Cancel(id)
	if said := says(t, c, id, "CANCELLED"); !strings.Contains(said, "ending job "+id) {
		t.Errorf("not ended in order:\n%s", said) // but killed with its nodes
	}
	stored, _ := filepath.Glob(c.Dir + "/.lam/*/*/cluster/*/COMMITTED")
	if left, err := os.ReadDir(filepath.Join(c.Dir, ".lam")); len(left) > 0 != (len(stored) > 0) {
		t.Errorf("a cancelled job without a checkpoint leaves %v: %v", left, err)
	}
}

// losesScript: the job is requeued when the node of the batch script dies, and the rest of the script runs.
func losesScript(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit(when+"lam srun --lam-spares=1 --lam-interval=5s --lam-name=program turn 300 600000\necho end $?\n", "--output=out", slurmtest.On(c.Nodes[:3]))
	c.AwaitText(".lam/slurm-lam-"+id+"/program/step.json", `"marks": {`, limit)
	c.PowerOff(c.Nodes[0])
	c.Await(id, limit, "PENDING")
	hurry(t, c.Dir)
	c.Leave(id, c.Nodes[0])
	c.Await(id, limit, "COMPLETED")
	wentOn(t, filepath.Join(c.Dir, "out"), "0")
	wantOutput(t, filepath.Join(c.Dir, "out"), undisturbed(t, c, "", "2", "env", "BALLAST=100", "turn", "300", "0")+"end 0\n")
}

// newer makes the file newer as soon as the nodes have a newer checkpoint than .lam, whose number
// is in there then.
const newer = `#!/bin/bash
#SBATCH --nodes=3 --ntasks-per-node=1 --exclusive --no-kill
epoch() { lam job "$@" -o json 2>/dev/null | grep -o '"epoch": *[0-9]*' | grep -o '[0-9]*$' | sort -n | tail -n 1; }
until stored=$(epoch); [ "${stored:-0}" -gt 0 ]; do sleep 0.1; done &&
	export LAM_RUNTIME_DIR=/tmp/lam-$UID-$SLURM_JOB_ID &&
	until now=$(epoch 1 --lam-dir=none); [ "${now:-0}" -gt "$stored" ]; do sleep 0.1; done &&
	[ ! -e newer ] && echo $stored > newer &
export LAM_CKPT_INTERVAL=500ms
lam srun --lam-interval=5s turn 300 200000
echo end $?
`

// losesWithoutSpare returns a story: a node dies, and no other one can take the ranks that it had.
// The job is run again, and goes on from the newest checkpoint that the living nodes have on their disks.
func losesWithoutSpare(lost int) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		id := c.SubmitBy([]string{"env", "LAM_STATE_DIR=" + c.LocalDisk(), "sbatch"}, newer, "--output=out", slurmtest.On(c.Nodes[:3]))
		c.AwaitFile("newer", limit)
		c.PowerOff(c.Nodes[lost])
		c.Await(id, limit, "PENDING")
		hurry(t, c.Dir) // the program comes to its end in the next run
		c.Leave(id, c.Nodes[lost])
		c.Await(id, limit, "COMPLETED")
		stored, err := os.ReadFile(filepath.Join(c.Dir, "newer"))
		if err != nil {
			t.Fatal(err)
		}
		wentOn(t, filepath.Join(c.Dir, "out"), strings.TrimSpace(string(stored)))
		wantOutput(t, filepath.Join(c.Dir, "out"), undisturbed(t, c, "", "3", "turn", "300", "0")+"end 0\n")
	}
}

// hurry has turn sleep no more in a directory.
func hurry(t *testing.T, dir string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "hurry"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

// wentOn makes sure that the last run of a job went on from a newer checkpoint than before.
func wentOn(t *testing.T, output, before string) {
	t.Helper()
	text, err := os.ReadFile(output)
	if err != nil {
		t.Fatal(err)
	}
	from, was := 0, 0
	if at := strings.LastIndex(string(text), "goes on from checkpoint"); at >= 0 {
		_, err = fmt.Sscanf(string(text[at:]), "goes on from checkpoint %d", &from)
	}
	if _, serr := fmt.Sscan(before, &was); err != nil || serr != nil || from <= was {
		t.Errorf("%s: from checkpoint %d, and %q was stored before: %v %v\n%s", output, from, before, err, serr, text)
	}
}

// losesOneOfTwo: the node of the script dies under two programs side by side. Both go on in the next run.
func losesOneOfTwo(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit(`#!/bin/bash
#SBATCH --nodes=3 --ntasks-per-node=1 --exclusive --no-kill
export LAM_CKPT_INTERVAL=500ms
mkdir -p first second
for i in first second; do (cd $i && lam srun --lam-spares=1 --lam-interval=5s --lam-name=$i turn 300 600000 > out; echo $? > status) & done
wait
`, "--output=beside", slurmtest.On(c.Nodes[:3]))
	stored := ".lam/slurm-lam-" + id + "/"
	for _, which := range []string{"first", "second"} {
		c.AwaitText(stored+which+"/step.json", `"marks": {`, limit) // nobody goes on from an earlier one
	}
	c.PowerOff(c.Nodes[0])
	c.Await(id, limit, "PENDING")
	hurry(t, filepath.Join(c.Dir, "first"))
	hurry(t, filepath.Join(c.Dir, "second"))
	c.Leave(id, c.Nodes[0])
	c.Await(id, limit, "COMPLETED")
	if text, err := os.ReadFile(filepath.Join(c.Dir, "beside")); err != nil || strings.Count(string(text), "goes on from checkpoint") != 2 {
		t.Errorf("%v: not both programs went on:\n%s", err, text)
	}
	want := undisturbed(t, c, "", "2", "turn", "300", "0")
	for _, which := range []string{"first", "second"} {
		wantOutput(t, filepath.Join(c.Dir, which, "out"), want)
		wantOutput(t, filepath.Join(c.Dir, which, "status"), "0\n")
	}
}

// changesNodes: a program on two nodes is preempted, comes to the end of its time, and goes on on
// other nodes each time.
func changesNodes(t *testing.T, c *slurmtest.Cluster) {
	inRuns(t, c, "turn", func(id string) {
		c.AwaitFile("work/sums.1", limit)
		urgent := c.Submit("#!/bin/sh\n", "--partition=urgent", "--exclusive", "--nodes=3")
		c.Await(urgent, limit, "COMPLETED")
		second := awaitResumed(c, id)["BatchHost"]
		c.Await(id, limit, "PENDING")
		c.Avoid(id, second)
	})
}

// usesOpenMPI: a program of Open MPI on two nodes comes to the end of its time twice.
func usesOpenMPI(t *testing.T, c *slurmtest.Cluster) {
	mpicc, err := exec.LookPath("mpicc.openmpi")
	if err != nil {
		t.Skip("Open MPI is not installed: apt-get install libopenmpi-dev openmpi-bin")
	}
	program := filepath.Join(c.Dir, "turn.openmpi")
	if out, err := exec.CommandContext(t.Context(), mpicc, "-o", program, "testdata/turn.c").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	inRuns(t, c, program, func(id string) {
		awaitResumed(c, id)
		c.Await(id, limit, "PENDING")
	})
}

// awaitResumed waits for the first run that resumes the program, and returns the job. That may not be the second run:
// after an early requeue, a node of Slurm 22.05 may lack the prolog's $TMPDIR, and lam then requeues the job again.
func awaitResumed(c *slurmtest.Cluster, id string) map[string]string {
	return c.Until(id, limit, "resumed", func(job map[string]string) bool {
		text, err := os.ReadFile(filepath.Join(c.Dir, "out"))
		return err == nil && job["JobState"] == "RUNNING" && strings.Contains(string(text), "goes on from checkpoint")
	})
}

// inRuns has a program on two nodes run for 15 s in each run of its job, until twoRuns returns; then it
// hurries to its end. Its output and its files are those of an undisturbed run.
func inRuns(t *testing.T, c *slurmtest.Cluster, program string, twoRuns func(id string)) {
	t.Helper()
	files, work := t.TempDir(), filepath.Join(c.Dir, "work")
	want := undisturbed(t, c, files, "2", "turn", "400", "0", "sums")
	id := c.Submit(`#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1 --exclusive --time=1
mkdir -p work && cd work
lam srun --lam-margin=45s `+program+` 400 100000 sums
echo end $?
`, "--output=out")
	c.Await(id, limit, "RUNNING")
	twoRuns(id)
	hurry(t, work)
	c.Await(id, limit, "COMPLETED")
	text, err := os.ReadFile(filepath.Join(c.Dir, "out"))
	if err != nil || strings.Count(string(text), "goes on from checkpoint") < 2 {
		t.Errorf("%v: no two more runs:\n%s", err, text)
	}
	wantOutput(t, filepath.Join(c.Dir, "out"), want+"end 0\n")
	if err := os.Remove(filepath.Join(work, "hurry")); err != nil {
		t.Error(err)
	}
	if want, got := progtest.Tree(t, files), progtest.Tree(t, work); want != got {
		t.Errorf("files differ: %s", progtest.Difference(want, got))
	}
}

// lacksMemory: the nodes have their temporary files in memory. A job that has too little of that for
// checkpoints has them in .lam.
func lacksMemory(t *testing.T, c *slurmtest.Cluster) {
	id := c.Submit(`#!/bin/bash
#SBATCH --nodes=3 --ntasks-per-node=1 --exclusive --no-kill --mem=500
export BALLAST=300 LAM_CKPT_INTERVAL=5s
lam srun --lam-spares=1 turn 150 100000
echo end $?
`, "--output=out")
	c.AwaitFile(".lam/*/*/nodes.*/*/jobs/1/*/COMMITTED", limit)
	if said := says(t, c, id, "COMPLETED"); strings.Contains(said, "in memory") {
		t.Errorf("checkpoints take memory:\n%s", said)
	}
	wantOutput(t, filepath.Join(c.Dir, "out"), undisturbed(t, c, "", "2", "env", "BALLAST=300", "turn", "150", "0")+"end 0\n")
}
