package slurmtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
)

// story is a job that tells on each run where it is, and how often it was there
// before. It leaves a process behind; both hold a lock for as long as they live.
const story = `#!/bin/sh
exec 9>lock
flock 9
setsid sleep 600 &
echo >>/tmp/runs
echo "run ${SLURM_RESTART_COUNT:-0}: visit $(wc -l </tmp/runs) of $(hostname)" >>said
exec sleep 600
`

// TestLifeOfAJob: a job makes room for an urgent one and comes back, loses its
// node and comes back on the other, and is cancelled.
func TestLifeOfAJob(t *testing.T) {
	tier.Site(t)
	c := Start(t)
	limit := 30 * time.Second
	id := c.Submit(story, "--exclusive")
	text, visits := "", map[string]int{}
	// run waits for the n-th run and for what it has to say, and returns its node.
	run := func(n int) string {
		t.Helper()
		job := c.Await(id, limit, "RUNNING")
		node := job["BatchHost"]
		if job["Restarts"] != strconv.Itoa(n) {
			t.Errorf("not restarted %d times: %v", n, job)
		}
		visits[node]++
		text += fmt.Sprintf("run %d: visit %d of %s\n", n, visits[node], node)
		c.await(limit, func() error {
			b, err := os.ReadFile(filepath.Join(c.Dir, "said"))
			if err == nil && string(b) != text {
				err = fmt.Errorf("the job said %q, not %q", b, text)
			}
			return err
		})
		return node
	}
	run(0)
	urgent := c.Submit("#!/bin/sh\n", "--partition=urgent", "--exclusive", "--nodes=2")
	c.Await(urgent, limit, "COMPLETED")
	lost := run(1)

	lock, err := os.Open(filepath.Join(c.Dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	held := func() bool { return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil }
	if !held() {
		t.Error("nobody holds the lock")
	}
	c.PowerOff(lost)
	if held() {
		t.Error("a process outlived its node")
	}
	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}
	if node := run(2); node == lost {
		t.Errorf("the job runs on %s, which is off", node)
	}
	c.PowerOn(lost)

	c.Cancel(id)
	c.Await(id, limit, "CANCELLED")
}
