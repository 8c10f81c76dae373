package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/chaos"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// A node stands still, is replaced, and wakes up. Its rank runs before its supervisor does, and
// writes to a file that has gone back. The job returns to the same epoch once more. If that epoch is
// gone, mpirun warns at once and does not end with 0. The same holds for a node that leaves no report.
func TestOverrun(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		blind := func(n job.NodeID) {
			c.must("/usr/bin/prlimit", "--nofile=0", "--pid", fmt.Sprint(c.processes(n, chaos.PodInit)[0]))
		}
		kill := func(n job.NodeID) { signalAll(c.processes(n, chaos.Supervisor), syscall.SIGKILL) }
		for i, o := range []struct {
			name        string
			checkpoints int
			harm        func(job.NodeID)
		}{
			{"the epoch is still there", 0, nil},
			{"the epoch is gone", 3, nil},
			{"the epoch is still there, and pod-init cannot read the journal", 0, blind},
			{"the epoch is gone, and the supervisor is killed before it looks", 3, kill},
		} {
			t.Log(o.name)
			id, cured := job.ID(i+1), o.checkpoints == 0
			r := c.count(id)
			r.overrun(o.checkpoints, o.harm)
			c.await(time.Minute, "the report of the overrun", func() bool {
				return cured && c.job(id).Recoveries == 2 || !cured && overran(r.err.String())
			})
			c.await(time.Minute, "all nodes", func() bool { return len(c.living()) == 4 })
			code, said := r.finish()
			named := strings.Contains(said, r.log) || o.harm != nil && strings.Contains(said, filepath.Dir(r.log))
			if counts(t, r.log) != cured || strings.Contains(said, "may be wrong") == cured || strings.Contains(said, notResumed) ||
				cured && code != 0 || !cured && (code != job.ExitInternal || !named) {
				t.Errorf("exit code %d, log in order: %v\n%s", code, counts(t, r.log), said)
			}
		}
	})
}

// notResumed is in mpirun's line about a replaced node that is still away at the end.
const notResumed = "do not resume"

// A node is declared dead, and a part of its pod is killed in time, so that nobody looks at the journal.
// That is no overrun. mpirun names a node that is still away at the end, and ends with 0 all the same.
func TestNoOverrun(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		faults := &round{cluster: c, Round: chaos.Round{Plan: chaos.Plan{Pods: 2, Spares: 2}}}
		cut := func(n job.NodeID) func() { return faults.part([]job.NodeID{n}) }
		stall := func(n job.NodeID) func() { return hit(c.processes(n, chaos.Daemon), 0, syscall.SIGSTOP) }
		for i, o := range []struct {
			fault  func(job.NodeID) (end func())
			victim chaos.Process
			away   bool
		}{{stall, chaos.PodInit, false}, {cut, chaos.Supervisor, false}, {cut, "", true}} {
			id := job.ID(i + 1)
			r := c.count(id)
			node := c.nodeOf(id, 1)
			victims := c.processes(node, o.victim)
			end := sync.OnceFunc(o.fault(node))
			defer end()
			signalAll(victims, syscall.SIGKILL)
			c.await(time.Minute, "the recovery", func() bool { return c.job(id).Recoveries == 1 && c.nodeOf(id, 1) != node })
			if !o.away {
				end()
				c.await(time.Minute, "all nodes", func() bool { return len(c.living()) == 4 })
			}
			code, said := r.finish()
			var ended control.JobDetail // lam may ask the node that is cut off, which does not know the end
			c.await(time.Minute, "the end of the job", func() bool { ended = c.job(id); return ended.State.Final() })
			if code != 0 || !counts(t, r.log) || ended.Recoveries != 1 || strings.Contains(said, notResumed+" "+string(node)) != o.away {
				t.Errorf("job %v: exit code %d, log in order: %v\n%s", id, code, counts(t, r.log), said)
			}
		}
	})
}

// counting is a job whose ranks run testdata/numbers.c.
type counting struct {
	*run
	c        *cluster
	id       job.ID
	log, end string // the file of rank 1; the file that ends the job
}

// count starts such a job, and takes a checkpoint.
func (c *cluster) count(id job.ID) *counting {
	dir := filepath.Join(c.dir, fmt.Sprint("work", id))
	r := &counting{c: c, id: id, log: filepath.Join(dir, "log.1"), end: filepath.Join(c.dir, fmt.Sprint("end", id))}
	c.must("/bin/mkdir", dir)
	program := dir + ".numbers"
	if err := progtest.BuildMPI(c.t.Context(), ".", program, "testdata/numbers.c"); err != nil {
		c.t.Fatal(err)
	}
	r.run = c.start(3*time.Minute, "-n", "2", "-ppn", "1", "--wdir", dir, "--ckpt-interval", "1h", program, r.end)
	c.await(time.Minute, "the first line", func() bool { st, err := os.Stat(r.log); return err == nil && st.Size() > 0 })
	c.must("lam", "checkpoint", id.String())
	return r
}

// finish ends the job, and returns mpirun's exit code and standard error.
func (r *counting) finish() (code int, said string) {
	r.c.must("/bin/touch", r.end)
	code, _ = r.wait()
	return code, r.err.String()
}

// overrun lets the old rank 1 write after its replacement has taken some checkpoints. harm, which may be
// nil, comes before the rest of the node wakes up.
func (r *counting) overrun(checkpoints int, harm func(job.NodeID)) {
	c := r.c
	node := c.nodeOf(r.id, 1)
	all := family(c.initPID(node))
	signalAll(all, syscall.SIGSTOP)
	defer func() { signalAll(all, syscall.SIGCONT) }()
	ranks := family(c.processes(node, chaos.Rank)[0])
	c.await(time.Minute, "the recovery", func() bool { return c.job(r.id).Recoveries == 1 })
	for range checkpoints {
		c.must("lam", "checkpoint", r.id.String())
	}
	signalAll(ranks, syscall.SIGCONT)
	all = slices.DeleteFunc(all, func(pid int) bool { return slices.Contains(ranks, pid) })
	c.await(time.Minute, "a late write", func() bool { return !counts(c.t, r.log) })
	if harm != nil {
		harm(node)
	}
}

func signalAll(pids []int, sig syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, sig) // it may have ended
	}
}

// overran reports whether a text warns of an overrun.
func overran(text string) bool { return strings.Contains(text, "came back after it was replaced") }

// counts reports whether a file holds the numbers from 0 on.
func counts(t *testing.T, file string) bool {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range strings.Fields(string(text)) {
		if n != fmt.Sprint(i) {
			return false
		}
	}
	return true
}
