package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// Three nodes without a spare: the ranks of one that dies go on beside others, which
// mpirun says, and have a node of their own again once it is back.
func TestNoSpareShare(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(3, 0, "--slots", "1")
		want := c.reference(3, 1, program(250))
		work := filepath.Join(c.dir, "work") // nobody moves a job whose files would stay
		if err := errors.Join(os.Mkdir(work, 0o700), os.Chown(work, u.uid, u.uid)); err != nil {
			t.Fatal(err)
		}
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "3", "-ppn", "1", "--no-spare", "share", "--wdir", work, "--ckpt-interval", "500ms"}, program(250))...)
		c.awaitEpoch(2, 0)
		lost := string(c.nodeOf(2, 1))
		c.must("lam", "fail", lost)
		c.await(time.Minute, "two ranks on a node", func() bool { j := c.job(2); return j.Recoveries == 1 && len(j.SharedNodes) == 1 })
		c.must("lam", "suspend", "2") // it would go on meanwhile, and may end
		c.must("lam", "revive", lost)
		c.must("lam", "resume", "2")
		c.await(time.Minute, "a node for each rank", func() bool { j := c.job(2); return j.Recoveries == 2 && len(j.Nodes) == 3 })
		code, got := r.wait()
		said := r.err.String()
		if code != 0 || got != want || !strings.Contains(said, "2 recoveries after the loss of "+lost+";") {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, said)
		}
		if !strings.Contains(said, "ranks share the processors of n") || !strings.Contains(said, "share no processors any more") {
			t.Errorf("stderr does not say where ranks share processors:\n%s", said)
		}
	})
}
