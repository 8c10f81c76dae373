package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// An urgent job comes to a full cluster: the low one stands still, outlives the loss of the
// node that leads meanwhile, and ends as if nothing had been.
func TestUrgentJob(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(3, 1, "--slots", "1")
		want := c.reference(3, 1, program(100))
		over := filepath.Join(c.dir, "over") // the low job does not end before the urgent one
		script := strings.Join(program(100), " ") + " && until [ -e " + over + " ]; do sleep 0.1; done"
		low := c.start(3*time.Minute, "-n", "3", "--class", "low", "--ckpt-interval", "500ms", "sh", "-c", script)
		c.awaitEpoch(2, 0)
		urgent := c.start(3*time.Minute, "-n", "1", "--class", "urgent", "--ckpt-interval", "500ms", "lines", "100000", "10000")
		c.await(30*time.Second, "the low job to stand still", func() bool { return c.job(2).State == job.Suspended })
		if code, _ := c.start(time.Minute, "-n", "1", "lines", "1", "0").wait(); code != job.ExitNoNodes {
			t.Errorf("a normal job: exit code %d", code)
		}
		c.awaitEpoch(3, 0)
		c.must("lam", "fail", c.leader())
		c.must("lam", "kill", "3")
		if code, _ := urgent.wait(); code != 128+9 {
			t.Errorf("the urgent job: exit code %d\n%s", code, urgent.err.String())
		}
		if err := os.WriteFile(over, nil, 0o644); err != nil { //nolint:gosec // the ranks look for it
			t.Fatal(err)
		}
		code, got := low.wait()
		said := low.err.String()
		if code != 0 || got != want || !strings.Contains(said, "stands still until urgent job 3 has ended") {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, said)
		}
	})
}
