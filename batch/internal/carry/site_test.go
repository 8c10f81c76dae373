package carry_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestSlurm has programs outlive what ends their runs, or their nodes, on a Slurm that is set up
// as sites do it.
func TestSlurm(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	c := slurmtest.StartSite(t, 17, "KillWait=60", "PartitionName=many Nodes=ALL OverSubscribe=FORCE:20")
	install(t, c.Dir)
	if err := progtest.BuildMPI(t.Context(), "testdata", filepath.Join(c.Dir, "turn"), "turn.c"); err != nil {
		t.Fatal(err)
	}
	// Slurm may hesitate for two minutes to use a node that was lost, so most stories that lose
	// nodes come last.
	stories := []slurmtest.Story{
		{Name: "without-spare", Nodes: 4, Tell: losesWithoutSpare(2)},
		{Name: "one-node", Nodes: 5, Tell: crossesLimits},
		{Name: "uses-open-mpi", Nodes: 2, Tell: usesOpenMPI},
		{Name: "shares-nodes", Nodes: 3, Tell: sharesNodes},
		{Name: "lacks-memory", Nodes: 3, Tell: lacksMemory},
		{Name: "changes-nodes", Nodes: 3, Tell: changesNodes},
		{Name: "fails-preflight", Nodes: 2, Tell: failsPreflight},
		{Name: "is-cancelled", Nodes: 3, Tell: isCancelled},
		{Name: "loses-one-of-two", Nodes: 4, Tell: losesOneOfTwo},
		{Name: "script-without-spare", Nodes: 4, Tell: losesWithoutSpare(0)},
		{Name: "loses-script", Nodes: 4, Tell: losesScript},
		{Name: "loses-node", Nodes: 3, Tell: losesNode},
		{Name: "loses-early", Nodes: 3, Tell: losesEarly},
	}
	c.Beside(t, slurmtest.Sample(t, 4, stories...)...)
}

// undisturbed returns what ranks of a program print that MPICH's own launcher runs in a directory.
func undisturbed(t *testing.T, c *slurmtest.Cluster, dir, ranks string, program ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), progtest.NeedMPI(t), append([]string{"-n", ranks}, program...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+filepath.Dir(c.Dir)+":"+os.Getenv("PATH"))
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// crossesLimits: a program outlives the time limit of its queue, on two nodes, while twenty tasks
// share one of them and two ranks compute together; all are preempted on the way, one where the site
// has preempted jobs cancelled.
func crossesLimits(t *testing.T, c *slurmtest.Cluster) {
	long := c.Submit("#!/bin/bash\necho begin\nHURRY=hurry lam srun --lam-margin=42s count.sh 3000 0.1\necho end $?\n",
		"--partition=short", "--time=1", "--output=long")
	count := tier.Pick(20, 5)
	tasks := c.Submit("#!/bin/bash\nlam srun count.sh $((100 + SLURM_ARRAY_TASK_ID)) 0.1 >tasks.$SLURM_ARRAY_TASK_ID\n",
		"--partition=many", fmt.Sprint("--array=0-", count-1), "--nodelist="+c.Nodes[4], "--mem=200", "--output=said.%a")
	dropped := c.Submit("#!/bin/bash\nlam srun --lam-dir=dropped count.sh 10000 0.1\n", "--output=dropped.out")
	// A script of several calls needs its own directory: lam takes all changes between two calls for the script's.
	if out, err := c.Command("mkdir", "own").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	beside := c.SubmitBy([]string{"env", "-C", "own", "sbatch"}, `#!/bin/bash
for i in 30 40; do lam srun -n1 --exact --mem=300 count.sh $i 0.1 > beside.$i & done; wait
for i in 31 41; do lam srun count.sh $i 0.1 > beside.$i & done; wait # Slurm runs one after the other
`, "--nodes=1", "--ntasks=1", "--cpus-per-task=2", "--output=beside")
	ranks := c.Submit("#!/bin/bash\nlam srun turn 100 100000\n", "--nodes=1", "--ntasks=2", "--output=ranks")
	c.Await(ranks, limit, "RUNNING")

	c.Await(dropped, limit, "RUNNING")
	c.AwaitFile("dropped/slurm-lam-"+dropped, limit)
	c.Cancel(dropped)
	c.Await(dropped, limit, "CANCELLED")
	if _, err := os.Stat(filepath.Join(c.Dir, "dropped")); !os.IsNotExist(err) {
		t.Errorf("a cancelled job leaves its checkpoints: %v", err)
	}

	cancelled := c.Submit("#!/bin/bash\nlam srun count.sh 150 0.1\n", "--partition=cancel", "--no-requeue", "--output=cancelled")
	for c.Await(cancelled, limit, "RUNNING")["Requeue"] != "1" { // before that Slurm drops it for good
		time.Sleep(100 * time.Millisecond)
	}
	urgent := c.Submit("#!/bin/sh\n", "--partition=urgent", "--exclusive", "--nodes=5")
	c.Await(urgent, limit, "COMPLETED")
	before := c.Await(long, limit, "RUNNING")["BatchHost"]
	c.Await(long, limit, "PENDING") // at its time limit
	c.Avoid(long, before)
	if c.Await(long, limit, "RUNNING")["BatchHost"] == before {
		t.Errorf("it ran on %s only", before)
	}
	hurry(t, c.Dir)
	c.Await(long, limit, "COMPLETED")
	wantOutput(t, filepath.Join(c.Dir, "long"), "begin\n"+counted(t, 3000)+"end 3\n")
	c.Await(ranks, limit, "COMPLETED")
	wantOutput(t, filepath.Join(c.Dir, "ranks"), undisturbed(t, c, "", "2", "turn", "100", "0"))
	c.Await(cancelled, limit, "FAILED")
	wantOutput(t, filepath.Join(c.Dir, "cancelled"), counted(t, 150))
	c.Await(beside, limit, "COMPLETED")
	for _, steps := range []int{30, 40, 31, 41} {
		wantOutput(t, filepath.Join(c.Dir, fmt.Sprintf("own/beside.%d", steps)), counted(t, steps))
	}
	for i := range count {
		if code := c.Await(fmt.Sprintf("%s_%d", tasks, i), limit, "FAILED")["ExitCode"]; code != "3:0" {
			said, err := os.ReadFile(filepath.Join(c.Dir, fmt.Sprint("said.", i)))
			t.Errorf("task %d ends with %s: %v\n%s", i, code, err, said)
		}
		wantOutput(t, filepath.Join(c.Dir, fmt.Sprintf("tasks.%d", i)), counted(t, 100+i))
	}
}
