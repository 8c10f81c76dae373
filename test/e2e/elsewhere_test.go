package e2e

import (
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

// TestFilesElsewhere: a recovery keeps what others wrote outside of the job's directory, takes back what the job
// alone changed there, and ends non-zero for a file that both wrote. Linked scratch space, a mapping that becomes writable,
// and many files that are open for update are rolled back.
func TestFilesElsewhere(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 2)
		program := filepath.Join(c.dir, "elsewhere")
		if err := progtest.BuildMPI(t.Context(), ".", program, "testdata/elsewhere.c"); err != nil {
			t.Fatal(err)
		}
		for i, want := range []struct {
			args    []string
			code    int
			results string
			named   int
		}{{nil, 0, "other\n", 0}, {[]string{"clash"}, job.ExitInternal, "job\nother\njob\n", 1}} {
			id, top := job.ID(i+1), filepath.Join(c.dir, fmt.Sprint("case", i))
			sh := func(script string) { c.must("/bin/sh", "-ec", "mkdir -p $0; cd $0; "+script, top) }
			sh("mkdir job out big; ln -s ../big job/scratch; echo old >out/database")
			r := c.start(3*time.Minute, append([]string{"-n", "1", "--ckpt-interval", "1h", "-wdir", top + "/job", program, top, top + "/out"}, want.args...)...)
			r.awaitText("at a")
			c.must("lam", "checkpoint", id.String())
			sh(": >a")
			r.awaitText("at b")
			sh("echo other >>out/database; echo other >>out/results")
			c.loseNode(id, 0)
			sh(": >b")
			if out := r.endsWith(want.code); !strings.Contains(out, "\n0 wrong") {
				t.Errorf("job %v printed %q", id, out)
			}
			for name, text := range map[string]string{
				"database": "old\nother\n", "results": want.results, "log": "job\njob\n", "output": "job\njob\n", "later": "job\n", "claim": "job\n",
			} {
				if got, err := os.ReadFile(filepath.Join(top, "out", name)); string(got) != text {
					t.Errorf("job %v: %s has %q (%v), want %q", id, name, got, err, text)
				}
			}
			notes := strings.Join(c.job(id).Notes, "\n")
			if strings.Count(notes, "/results was changed by somebody else and was not") != want.named || strings.Count(notes, "not rolled back") != want.named {
				t.Errorf("job %v has the notes %s", id, notes)
			}
		}
	})
}
