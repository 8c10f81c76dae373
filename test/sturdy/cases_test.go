package sturdy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// waiting runs a task on each node until the test makes a file.
const waiting = `#!/bin/bash
srun sh -c 'echo begun; until [ -e ../go ]; do sleep 0.2; done'
echo one >>table
echo end
`

// TestNodes has a story for each thing that one node may lack or suffer.
func TestNodes(t *testing.T) {
	tier.Site(t)
	c := startSite(t, 14)
	stories := []slurmtest.Story{
		{Name: "outage", Nodes: 3, Tell: survivesOutage(1, 0)},
		{Name: "outage-of-two", Nodes: 2, Tell: survivesOutage(1, 0)},
		{Name: "outage-of-the-first", Nodes: 3, Tell: survivesOutage(0, 1)},
		{Name: "outage-at-the-start", Nodes: 2, Tell: startsInAnOutage, Leaves: "/tmp/scratch"}, // where the prolog was missed
		{Name: "full-disks", Nodes: 2, Tell: startsOnFullDisks, Leaves: ".*"},
		{Name: "neighbours", Nodes: 2, Tell: startsAmongNeighbours, Leaves: ".*"},
		{Name: "killed", Nodes: 2, Tell: requeued(0, func(c *slurmtest.Cluster) { c.KillOn(c.Nodes[1]) }), Leaves: ".*"},
		{Name: "second-loss", Nodes: 3, Tell: requeued(1, loseTwo), Leaves: ".*"},
		{Name: "first-set-down", Nodes: 4, Tell: requeued(1, setFirstDown), Leaves: ".*"},
		{Name: "lost-at-the-end", Nodes: 2, Tell: lostAtTheEnd, Leaves: ".*"},
		{Name: "cancelled", Nodes: 2, Tell: resumedAfterScancel},
		{Name: "cancelled-on-one", Nodes: 1, Tell: resumedAfterScancel},
		{Name: "chain", Nodes: 1, Tell: keepsItsTurn},
	}
	c.Beside(t, slurmtest.Sample(t, 5, stories...)...)
}

// submit starts the script waiting in the directory work.
func submit(t *testing.T, c *slurmtest.Cluster, options ...string) (id string) {
	t.Helper()
	run(t, c, "mkdir", "-p", "work")
	id = c.SubmitBy([]string{"env", "--chdir=work", "lam", "sbatch"}, waiting, append(options, "--output=../log", "--ntasks-per-node=1", fmt.Sprint("--nodes=", min(3, len(c.Nodes))))...)
	c.AwaitText("log", "begun", limit)
	return id
}

// finish lets the script end, and checks that it has done its work once, after so many requeues.
func finish(t *testing.T, c *slurmtest.Cluster, id, requeues string) {
	t.Helper()
	run(t, c, "touch", "go")
	if job := c.Await(id, limit, "COMPLETED"); job["Restarts"] != requeues || read(c, "work/table") != "one\n" {
		t.Errorf("%s requeues, and the table has %q:\n%s", job["Restarts"], read(c, "work/table"), read(c, "log"))
	}
	if left, _ := filepath.Glob(c.Dir + "/.lampause-*"); len(left) > 0 {
		t.Errorf("journals stay: %v", left)
	}
}

func survivesOutage(node, spares int) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		id := submit(t, c, fmt.Sprint("--lam-spares=", spares))
		run(t, c, "lam", "checkpoint", id)
		c.DropPackets(c.Nodes[node], 1, 15*time.Second)
		finish(t, c, id, "0")
		if log := read(c, "log"); strings.Contains(log, "rolling back") || strings.Contains(log, "recover") {
			t.Errorf("a rollback:\n%s", log)
		}
	}
}

// startsInAnOutage: Slurm gives up the start of a task after 10 s, but a plain script may start none that early.
func startsInAnOutage(t *testing.T, c *slurmtest.Cluster) {
	run(t, c, "mkdir", "work")
	id := c.SubmitBy([]string{"env", "--chdir=work", "lam", "sbatch"}, waiting, "--output=../log", "--ntasks-per-node=1", "--nodes=2", "--hold")
	var outage sync.WaitGroup
	defer outage.Wait()
	outage.Go(func() { c.DropPackets(c.Nodes[1], 1, 18*time.Second) })
	c.Control("release", id)
	c.AwaitText("log", "begun", limit)
	finish(t, c, id, "0")
}

func startsOnFullDisks(t *testing.T, c *slurmtest.Cluster) {
	defer c.FillTmp(c.Nodes[1])()
	if out, err := c.On(c.Nodes[1], "mount", "-t", "tmpfs", "-o", "size=4k", "tmpfs", "/var/tmp").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	defer func() { _ = c.On(c.Nodes[1], "umount", "/var/tmp").Run() }() // else it goes with the node
	id := submit(t, c)
	run(t, c, "lam", "checkpoint", id)
	finish(t, c, id, "0")
}

func startsAmongNeighbours(t *testing.T, c *slurmtest.Cluster) {
	defer c.FillTmp(c.Nodes[0])()
	c.TakePorts(c.Nodes[0], 7953, 8077)
	if out, err := c.On(c.Nodes[1], "sh", "-c", "mkdir $(seq -f /tmp/.lam-$0-%g 100)", c.User.Uid).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	id := submit(t, c)
	run(t, c, "lam", "checkpoint", id)
	finish(t, c, id, "0")
	_ = c.On(c.Nodes[1], "sh", "-c", "rmdir /tmp/.lam-*").Run()
}

func requeued(spares int, strike func(*slurmtest.Cluster)) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		id := submit(t, c, fmt.Sprint("--lam-spares=", spares))
		run(t, c, "lam", "checkpoint", id)
		used := *c
		used.Nodes = strings.Fields(c.Control("show", "hostnames", c.Job(id)["NodeList"]))
		strike(&used)
		c.Until(id, limit, "requeued", func(job map[string]string) bool { return job["Restarts"] == "1" })
		run(t, c, "touch", "go")
		c.Await(id, limit, "COMPLETED")
		if finish(t, c, id, c.Job(id)["Restarts"]); !strings.Contains(read(c, "log"), "goes on from checkpoint") {
			t.Errorf("it has not resumed:\n%s", read(c, "log"))
		}
	}
}

func loseTwo(c *slurmtest.Cluster) {
	c.KillOn(c.Nodes[1])
	c.AwaitText("log", "recovered", limit)
	c.KillOn(c.Nodes[2])
}

func setFirstDown(c *slurmtest.Cluster) {
	c.Control("update", "NodeName="+c.Nodes[0], "State=DOWN", "Reason=test")
	_ = c.Command("scontrol", "update", "NodeName="+c.Nodes[0], "State=RESUME").Run() // its next answer may have done that
}

// lostAtTheEnd: lam dies after the end of the script, before it has recorded that.
func lostAtTheEnd(t *testing.T, c *slurmtest.Cluster) {
	id := submit(t, c)
	run(t, c, "lam", "checkpoint", id)
	signal := func(s string) {
		if out, err := c.On(c.Nodes[0], "pkill", s, "--oldest", "--full", "lam protect").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	signal("-STOP")
	run(t, c, "touch", "go")
	c.AwaitText("work/table", "one", limit)
	c.AwaitText("work/.lam/slurm-lam-"+id+"/script/cluster/RUNS", `"next":"ended"`, limit)
	c.Control("requeue", id)
	_ = c.On(c.Nodes[0], "pkill", "-KILL", "--full", "^[^ ]*lam protect").Run() // Slurm may be quicker
	finish(t, c, id, "1")
}

func resumedAfterScancel(t *testing.T, c *slurmtest.Cluster) {
	id := submit(t, c)
	run(t, c, "lam", "checkpoint", id)
	c.Cancel(id)
	c.Await(id, limit, "CANCELLED")
	if said := run(t, c, "lam", "job", id); !strings.Contains(said, "STORED") || !strings.Contains(said, "kept until") {
		t.Errorf("after scancel:\n%s", said)
	}
	next := strings.TrimSpace(run(t, c, "lam", "resume", "--parsable", id))
	finish(t, c, next, "0")

	run(t, c, "rm", "go", "log")
	id = submit(t, c)
	run(t, c, "lam", "checkpoint", id)
	run(t, c, "lam", "kill", id)
	if left, _ := os.ReadDir(c.Dir + "/work/.lam"); len(left) > 0 {
		t.Errorf("after lam kill: %v", left)
	}
}

// keepsItsTurn: each task of a throttled array continues from the file of the one before, and the first two are requeued.
func keepsItsTurn(t *testing.T, c *slurmtest.Cluster) {
	const task = `#!/bin/bash
n=$(cat work/restart)
echo begun
until [ -e ../chain.go.$SLURM_ARRAY_TASK_ID ]; do sleep 0.2; done
echo $n$SLURM_ARRAY_TASK_ID >work/restart
`
	run(t, c, "sh", "-c", "mkdir work && echo 0 >work/restart")
	id := c.SubmitBy([]string{"lam", "sbatch"}, task, "--array=1-4%1", "--output=log.%a")
	for i := 1; i <= 4; i++ {
		c.AwaitText(fmt.Sprint("log.", i), "begun", limit)
		if one := fmt.Sprint(id, "_", i); i <= 2 {
			run(t, c, "lam", "checkpoint", one)
			c.Control("requeue", one)
			c.Await(one, limit, "PENDING")
			time.Sleep(3 * time.Second) // in which Slurm would start the next
			c.Await(one, limit, "RUNNING")
		}
		run(t, c, "touch", fmt.Sprint("../chain.go.", i))
	}
	if c.Await(id+"_4", limit, "COMPLETED"); read(c, "work/restart") != "01234\n" {
		t.Errorf("the tasks have left %q", read(c, "work/restart"))
	}
}
