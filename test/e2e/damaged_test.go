package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// A new cluster restarts a job whose newest epoch is damaged on all nodes, where a listing does not
// look: it goes on from the epoch before. The records that it finds list no page files.
func TestRestartBehindADamagedEpoch(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		want := c.reference(2, 1, program(200))
		r := c.start(2*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(200))...)
		c.awaitEpoch(2, 0)
		c.must("lam", "vacate", "2")
		if code, _ := r.wait(); code != job.ExitCheckpoint {
			t.Fatalf("vacated job: exit code %d\n%s", code, r.err.String())
		}
		epochs := c.job(2).Epochs
		newest := epochs[len(epochs)-1].Epoch
		c.must("lam", "halt")
		c.spoilTrailers(2, newest)
		record, err := os.ReadFile(fmt.Sprintf("%s/s/n1/jobs/2/%d/COMMITTED", c.dir, newest))
		if err != nil || bytes.Contains(record, []byte(".pages")) {
			t.Errorf("record %s: %v", record, err)
		}
		c.bootAgain(2, 0)
		c.must("lam", "restart", "2")
		out, err := c.command(2*time.Minute, "lam", "attach", "2").Output()
		if last := lastLine(withoutComments(string(out))); err != nil || last == "" || !strings.HasSuffix(want, last+"\n") {
			t.Errorf("restarted: %v, output\n%s\nwant the end of\n%s", err, out, want)
		}
		if back := find(c.events(2), "recovery.fallback"); len(back) != 1 || back[0].Epoch >= newest {
			t.Errorf("events of falling back behind epoch %d: %+v", newest, back)
		}
	})
}

// spoilTrailers changes the last byte of the page files that an epoch wrote for pod 1, on all nodes.
func (c *cluster) spoilTrailers(id job.ID, epoch job.Epoch) {
	c.t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("%s/s/*/jobs/%d/%d/pod1/*-%[3]d.pages", c.dir, id, epoch))
	if err != nil || len(files) < 2 {
		c.t.Fatalf("page files %v: %v", files, err)
	}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err == nil {
			b[len(b)-1] ^= 1
			err = os.WriteFile(f, b, 0o600)
		}
		if err != nil {
			c.t.Fatal(err)
		}
	}
}
