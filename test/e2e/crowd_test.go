package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// The largest local cluster runs a job on all its nodes but two, even on 2 cores. The job survives the loss of one,
// and a later cluster restarts it, although few of the nodes keep the whole record of its checkpoint.
func TestJobOn64Nodes(t *testing.T) {
	tier.Cluster(t)
	if os.Getenv("LAM_TEST_LONG") == "" {
		t.Skip("takes a minute and the whole machine: LAM_TEST_LONG=1")
	}
	users := usersHere(t)
	c := boot(t, users[len(users)-1], 62, 2)
	running := func(recoveries int) func() bool {
		return func() bool {
			time.Sleep(time.Second) // asking takes processor time, too
			d := c.job(1)
			return d.State == job.Running && d.Recoveries == recoveries
		}
	}
	c.start(5*time.Minute, "-n", "62", "-ppn", "1", "--ckpt-interval", "1h", "sleep", "3600")
	c.await(time.Minute, "the start", running(0))
	c.must("lam", "checkpoint", "1")
	lost := c.nodeOf(1, 39)
	c.must("lam", "fail", string(lost))
	c.await(time.Minute, "the recovery", running(1))
	events := c.events(1)
	if begun := find(events, "recovery.begun"); len(begun) != 1 || begun[0].Epoch != 1 || c.nodeOf(1, 39) == lost {
		t.Errorf("want one recovery, to epoch 1 and onto a spare: %+v", begun)
	}
	c.must("lam", "vacate", "1")
	c.must("lam", "halt")
	c.bootAgain(62, 2)
	c.startCommand(5*time.Minute, "lam", "restart", "1")
	c.await(time.Minute, "the restart", running(2))
}
