package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestDescriptorsOfAllProcesses: processes that each have all but one of the descriptors that they may have are
// stored and restarted under the same limit.
func TestDescriptorsOfAllProcesses(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		program := c.dir + "/descriptors"
		if err := progtest.BuildMPI(t.Context(), ".", program, "-Wl,--as-needed", "testdata/descriptors.c"); err != nil {
			t.Fatal(err)
		}
		begin := func(spare string) *run {
			cmd := c.command(3*time.Minute, "/bin/sh", "-c", `ulimit -n 256 && exec "$@"`, "sh", c.bins+"/lam", "batch", "--grace", "60s", program, spare)
			cmd.Dir = c.dir
			return c.follow(cmd)
		}
		stop := func(r *run) int {
			c.await(time.Minute, "all are ready", func() bool { return strings.Count(r.out.String(), "ready") == 4 })
			if err := r.cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			code, _ := r.wait()
			return code
		}
		if r := begin("1"); stop(r) != 75 {
			t.Fatalf("not stored: %s", r.err.String())
		}
		c.must("/bin/mkdir", c.dir+"/go")
		r := begin("1")
		want := strings.Repeat("ready\n", 4) + strings.Repeat("intact\n", 4) // a pipe gets the earlier output again
		if code, out := r.wait(); code != 0 || out != want || !strings.Contains(r.err.String(), "from checkpoint 1") {
			t.Errorf("exit code %d, output %q: %s", code, out, r.err.String())
		}
	})
}
