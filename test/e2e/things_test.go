package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// Two kinds of state depend on the order of a recovery: requests of libaio have to end, and leases
// have to be given up, before the files go back. Both ranks change theirs after the checkpoint; one
// is rolled back in place, and the other is restarted.
func TestLeasesAndAsynchronousIO(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		work := filepath.Join(c.dir, "work")
		err := errors.Join(os.Mkdir(work, 0o755), os.Chown(work, u.uid, u.uid)) //nolint:gosec // as people have them
		for _, name := range []string{"aio", "leases"} {
			code, unread := os.ReadFile(progtest.Build(t, "../../batch/internal/proctool/testdata/"+name+".c", "-lm", "-lrt"))
			err = errors.Join(err, unread, os.WriteFile(filepath.Join(c.dir, name), code, 0o755)) //nolint:gosec // a program
		}
		if err != nil {
			t.Fatal(err)
		}
		const script = `mkdir $PMI_RANK && cd $PMI_RANK && ln -s "$0/go" go && { "$0/aio" & "$0/leases"; wait; }`
		r := c.start(time.Minute, "-n", "2", "-ppn", "1", "--wdir", work, "--ckpt-interval", "1h", "--files-exempt", "go", "sh", "-c", script, c.dir)
		step := func(n string) {
			c.await(30*time.Second, "step "+n, func() bool { return strings.Count(r.out.String(), "step "+n) >= 4 })
		}
		order := func(what string) {
			name := filepath.Join(c.dir, "go")
			if err := errors.Join(os.WriteFile(name+".new", []byte(what), 0o644), os.Rename(name+".new", name)); err != nil { //nolint:gosec // for the job's user
				t.Fatal(err)
			}
		}
		step("1")
		c.must("lam", "checkpoint", "1")
		order("change")
		step("2")
		order("keep")
		c.must("lam", "fail", string(c.nodeOf(1, 1)))
		code, _ := r.wait()
		// Step 2 is lost work, and a file with a write lease cannot be copied.
		said := r.err.String()
		told := code == job.ExitInternal && strings.Contains(said, "both versions") && strings.Count(said, "mpirun:   ") == 2 && strings.Contains(said, "/writer has a lease")
		if out := r.out.String(); !told || strings.Count(out, "fine") != 4 || strings.Contains(out, "lost") || strings.Contains(out, "not possible") {
			t.Errorf("exit code %d: %s%s", code, out, r.err.String())
		}
	})
}
