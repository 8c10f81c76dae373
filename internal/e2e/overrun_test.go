package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/chaos"
	"github.com/lampause/lampause/job"
)

// counter writes numbers to a file that stays open, until the file $1 exists.
const counter = `exec 3>>log.$PMI_RANK; i=0; until [ -e "$1" ]; do echo $i >&3; i=$((i+1)); sleep 0.05; done`

// A node stands still, is replaced, and wakes up. Its rank runs before its supervisor does, and
// writes to a file that has gone back. The job returns to the same epoch once more. If that epoch is
// gone, mpirun warns at once and does not end with 0.
func TestOverrun(t *testing.T) {
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		t.Log("the epoch is still there")
		r, log := c.overrun(1, 0, func(*run) bool { return c.job(1).Recoveries == 2 })
		if code, _ := r.wait(); code != 0 || !counts(t, log) || strings.Contains(r.err.String(), "may be wrong") {
			t.Errorf("exit code %d, log in order: %v\n%s", code, counts(t, log), r.err.String())
		}
		c.await(time.Minute, "all nodes", func() bool { return len(c.living()) == 4 })

		t.Log("the epoch is gone")
		r, log = c.overrun(2, 3, func(r *run) bool { return overran(r.err.String()) })
		code, _ := r.wait()
		if said := r.err.String(); code != job.ExitInternal || counts(t, log) || !strings.Contains(said, "may be wrong") || !strings.Contains(said, log) {
			t.Errorf("exit code %d, log in order: %v\n%s", code, counts(t, log), said)
		}
	})
}

// overrun starts a job and lets the old rank 1 write after its replacement has taken some
// checkpoints. It ends the job when that is noticed, and returns the file.
func (c *cluster) overrun(id job.ID, checkpoints int, noticed func(*run) bool) (r *run, log string) {
	dir, end := filepath.Join(c.dir, fmt.Sprint("work", id)), filepath.Join(c.dir, fmt.Sprint("end", id))
	c.must("/bin/mkdir", dir)
	log = filepath.Join(dir, "log.1")
	r = c.start(3*time.Minute, "-n", "2", "-ppn", "1", "--wdir", dir, "--ckpt-interval", "1h", "sh", "-c", counter, "sh", end)
	c.await(time.Minute, "the first line", func() bool { st, err := os.Stat(log); return err == nil && st.Size() > 0 })
	c.must("lam", "checkpoint", id.String())
	node := c.nodeOf(id, 1)
	all := family(c.initPID(node))
	signal := func(pids []int, sig syscall.Signal) {
		for _, pid := range pids {
			_ = syscall.Kill(pid, sig) // a sleep may have ended
		}
	}
	signal(all, syscall.SIGSTOP)
	defer func() { signal(all, syscall.SIGCONT) }() // after a failure
	ranks := family(c.processes(node, chaos.Rank)[0])
	c.await(time.Minute, "the recovery", func() bool { return c.job(id).Recoveries == 1 })
	for range checkpoints {
		c.must("lam", "checkpoint", id.String())
	}
	signal(ranks, syscall.SIGCONT)
	c.await(time.Minute, "a late write", func() bool { return !counts(c.t, log) })
	signal(slices.DeleteFunc(slices.Clone(all), func(pid int) bool { return slices.Contains(ranks, pid) }), syscall.SIGCONT)
	all = nil
	c.await(time.Minute, "the report of the overrun", func() bool { return noticed(r) })
	c.must("/bin/touch", end)
	return r, log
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
