package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// Ranks that take part in their checkpoints, and have a table that no image holds, lose a node:
// the callbacks make it again, in the rank that went back as in the one that is new. The first
// checkpoint is the one that the program asks for.
func TestRanksThatTakePart(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		const megabytes = 64
		c := boot(t, u, 2, 1)
		prog := []string{"table", "-n", "400", "-k", "20", "-m", "64", "-c", "40", "-u", "20000"}
		want := c.reference(2, 1, prog)
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "1h"}, prog)...)
		c.awaitEpoch(2, 0)
		if e := c.job(2).Epochs; e[len(e)-1].Bytes > megabytes<<20 {
			t.Errorf("the images have %d bytes, and the tables alone %d", e[len(e)-1].Bytes, 2*megabytes<<20)
		}
		node := string(c.nodeOf(2, 1))
		c.must("lam", "fail", node)
		if code, got := r.wait(); code != 0 || got != want || !strings.Contains(r.err.String(), "1 recovery") || strings.Contains(r.err.String(), "callback") {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		c.must("lam", "revive", node)
		c.refuses(prog, want)
	})
}

// refuses runs a program whose callbacks refuse all checkpoints: mpirun says why there are none,
// and nothing else happens.
func (c *cluster) refuses(prog []string, want string) {
	c.t.Helper()
	r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, append(prog, "-r", "7"))...)
	code, got := r.wait()
	said := r.err.String()
	if code != 0 || got != want || !strings.Contains(said, `callback "table" of rank `) || !strings.Contains(said, "(table) failed: it returned 7") {
		c.t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, said)
	}
}
