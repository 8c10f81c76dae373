package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// missing is a feature of the CPU that every machine of the last fifteen years has.
const missing = "sse4_2"

// lesser is a lamd that finds a CPU without a feature when it runs on node %[1]s. The
// second /proc is for its pods: the kernel lets them have one of their own only while
// there is one of which nothing is hidden.
const lesser = `#!/bin/sh -e
case "$*" in
run*"--node %[1]s "*)
	mkdir -p %[2]s/proc
	mount -t proc proc %[2]s/proc
	sed 's/ %[3]s / /' /proc/cpuinfo >%[2]s/cpuinfo
	mount --bind %[2]s/cpuinfo /proc/cpuinfo
esac
exec %[4]s/lamd "$@"
`

// bootWithLesser boots a cluster in which one node has a lesser CPU than the others.
func bootWithLesser(t *testing.T, u user, nodes, spares int, node job.NodeID) *cluster {
	t.Helper()
	info, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(info), " "+missing+" ") {
		t.Skipf("the CPU has no %s that a node could lack", missing)
	}
	c := prepare(t, u)
	lamd := filepath.Join(c.dir, "lamd")
	if err := os.WriteFile(lamd, fmt.Appendf(nil, lesser, node, c.dir, missing, c.bins), 0o755); err != nil { //nolint:gosec // another user runs it
		t.Fatal(err)
	}
	c.must("lam", "boot", "--local", fmt.Sprint(nodes), "--spares", fmt.Sprint(spares), "--daemon", lamd+" run")
	return c
}

// A spare on which the ranks could not go on is named when the job starts, and lost
// ranks go to another one. When none is left but that, the job's end says so.
func TestUnfitSpare(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := bootWithLesser(t, u, 2, 2, "n3")
		if out := c.must("lam", "nodes"); !strings.Contains(out, "n[1-2]: the CPU lacks "+missing) {
			t.Errorf("lam nodes does not show it:\n%s", out)
		}
		k := c.talk("mpirun", mpirunArgs([]string{"-n", "2", "-ppn", "1", "--no-spare", "abort", "--ckpt-interval", "500ms"}, program(2000))...)
		c.await(20*time.Second, "a word about n3", func() bool {
			return strings.Contains(k.said(), "spare n3 cannot take over ranks of job 1 from n1, n2: the CPU lacks "+missing+"\n")
		})
		c.awaitEpoch(1, 0)
		c.must("lam", "fail", string(c.nodeOf(1, 0)))
		c.await(time.Minute, "a recovery", func() bool { return c.job(1).Recoveries == 1 })
		if j := c.job(1); j.Placement[0].Node != "n4" || j.Incarnation != 2 { // a second try would be another incarnation
			t.Errorf("rank 0 went to %s, in incarnation %d", j.Placement[0].Node, j.Incarnation)
		}
		c.awaitEpoch(1, c.job(1).Epoch) // else only n4 has the image of its rank
		c.must("lam", "fail", "n4")
		err := k.cmd.Wait()
		var exit *exec.ExitError
		if !errors.As(err, &exit) || exit.ExitCode() != job.ExitCheckpoint || !strings.Contains(k.said(), "no spare fits (n3 cannot take over from n4: the CPU lacks "+missing) {
			t.Errorf("%v, %s", err, k.said())
		}
		if n := strings.Count(k.said(), "spare n3 cannot"); n != 1 {
			t.Errorf("n3 is named %d times:\n%s", n, k.said())
		}
	})
}
