package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// fewPIDs is a lamd that finds a pid_max of 4096 on node n3. It mounts a second /proc for the same reason as lesser.
const fewPIDs = `#!/bin/sh -e
case "$*" in
run*"--node n3 "*)
	mkdir -p %[1]s/proc
	mount -t proc proc %[1]s/proc
	echo 4096 >%[1]s/pid_max
	mount --bind %[1]s/pid_max /proc/sys/kernel/pid_max
esac
exec %[2]s/lamd "$@"
`

// Ranks get their ids below the smallest pid_max of the living nodes. A node that comes later with less takes no rank.
func TestPIDsInCluster(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		lamd := filepath.Join(c.dir, "lamd")
		formattest.Must(t, os.WriteFile(lamd, fmt.Appendf(nil, fewPIDs, c.dir, c.bins), 0o755)) //nolint:gosec // another user runs it
		c.must("lam", "boot", "--local", "2", "--spares", "2", "--daemon", lamd+" run")
		for _, seed := range []string{"LAM_PID_SEED=a", "LAM_PID_SEED=b"} {
			got := strings.Fields(c.mpirun(patience, "-n", "2", "-ppn", "1", "-x", seed, "/bin/sh", "-c", "echo $PMI_RANK:$$"))
			pids := job.DrawPIDs(4096, []string{seed}).Assign([]job.Rank{0, 1}, 2, 0)
			if slices.Sort(got); !slices.Equal(got, []string{fmt.Sprint("0:", pids[0]), fmt.Sprint("1:", pids[1])}) {
				t.Errorf("%s: ranks print %v, want %v", seed, got, pids)
			}
		}

		const id, why = 3, "kernel.pid_max is 4096, and the job's process ids need "
		c.must("lam", "fail", "n3")
		c.await(patience, "the death of n3", func() bool { return strings.Contains(c.must("lam", "events"), "node.dead") })
		k := c.talk("mpirun", "-n", "2", "-ppn", "1", "--no-spare", "abort", "--ckpt-interval", "500ms", "/bin/sleep", "600")
		c.checkpointNow(id)
		c.must("lam", "revive", "n3")
		c.await(patience, "a word about n3", func() bool { return strings.Contains(k.said(), why) })
		c.loseFirstPod(id)
		if j := c.job(id); j.Placement[0].Node != "n4" || j.Incarnation != 2 { // a second try would be another incarnation
			t.Errorf("rank 0 went to %s, in incarnation %d", j.Placement[0].Node, j.Incarnation)
		}
	})
}

// Ranks that make themselves undumpable survive the loss of a node, if their user asks for that.
func TestUndumpableRanks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		const program = `$| = 1; syscall(157, 4, 0) && die; print "hidden\n"; select(undef, undef, undef, 0.02) until -e $ARGV[0]; print "done\n"`
		gate := filepath.Join(c.dir, "gate")
		r := c.start(patience, "-n", "2", "-ppn", "1", "--files", "truncate", "-x", "LAM_STORE_UNDUMPABLE=1", "/usr/bin/perl", "-e", program, gate)
		c.await(patience, "both ranks", func() bool { return r.out.String() == "hidden\nhidden\n" })
		c.checkpointNow(1)
		c.loseFirstPod(1)
		formattest.Write(t, gate, "")
		if code, out := r.wait(); code != 0 || out != "hidden\nhidden\ndone\ndone\n" {
			t.Errorf("exit status %d: %s%s", code, out, r.err.String())
		}
	})
}
