package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// habits writes a script that runs one kind of progtest.Habits per rank, with STEPS and
// PAUSE, in a directory of its own below the working directory.
func (c *cluster) habits(t *testing.T) string {
	t.Helper()
	h := progtest.Habits(t, "../..", c.dir)
	script := filepath.Join(c.dir, "habits")
	text := fmt.Sprintf("mkdir $PMI_RANK\ncase $PMI_RANK in\n0) exec %s 0 $STEPS $PAUSE ;;\n1) exec %s 1 $STEPS $PAUSE ;;\n2) exec %s 2 $STEPS $PAUSE ;;\nesac\n", h[0], h[1], h[2])
	if err := os.WriteFile(script, []byte(text), 0o755); err != nil { //nolint:gosec // a program
		t.Fatal(err)
	}
	return script
}

// Files go back with the job: shell scripts, Python with SQLite and Fortran, each on a
// node of its own, have their files changed, replaced, rotated and removed as people do.
// Two nodes lose their power, one after the other, and the third rank only rolls back. At
// the end there are the files of an undisturbed run, and no others.
func TestFilesGoBack(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 3, 1)
		script := c.habits(t)
		c.env = append(c.env, "STEPS=150", "PAUSE=0.05")
		dir := func(name string) string {
			dir := filepath.Join(c.dir, name)
			if err := errors.Join(os.Mkdir(dir, 0o755), os.Chown(dir, u.uid, u.uid)); err != nil { //nolint:gosec // as people have them
				t.Fatal(err)
			}
			return dir
		}
		want, got := dir("undisturbed"), dir("disturbed")
		r := c.start(3*time.Minute, "-n", "3", "-ppn", "1", "--wdir", got, "--ckpt-interval", "700ms", "sh", script)
		plain := c.command(2*time.Minute, "/bin/sh", "-ec", "cd "+want+"; for r in 0 1 2; do PMI_RANK=$r sh "+script+" & all=\"$all $!\"; done; for p in $all; do wait $p; done")
		if err := plain.Start(); err != nil {
			t.Fatal(err)
		}
		const id = job.ID(1)
		epoch := job.Epoch(0)
		for loss := range 2 {
			epoch = c.awaitEpoch(id, epoch+1)
			node := string(c.nodeOf(id, loss))
			c.must("lam", "fail", node)
			c.await(time.Minute, fmt.Sprintf("recovery %d", loss+1), func() bool { return c.job(id).Recoveries == loss+1 })
			c.must("lam", "revive", node)
		}
		if err := plain.Wait(); err != nil {
			t.Fatal(err)
		}
		code, _ := r.wait()
		if want, got := progtest.Tree(t, want), progtest.Tree(t, got); code != 0 || want != got {
			t.Errorf("exit code %d, files differ: %s", code, progtest.Difference(want, got))
		}
		if said := r.err.String(); strings.Contains(said, "stays") || strings.Contains(said, "not put back") {
			t.Errorf("mpirun says that something did not go back:\n%s", said)
		}
		if left, _ := filepath.Glob(c.dir + "/.lampause-*"); len(left) > 0 { // journals; what was being changed in place stays set aside
			t.Errorf("left behind: %v", left)
		}
	})
}
