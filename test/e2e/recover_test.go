package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/tier"
)

// program is the byte-sequence checker of every pair of ranks: its output
// depends on nothing but its arguments.
func program(steps int) []string {
	return []string{"pairs", "-n", strconv.Itoa(steps), "-k", "10", "-m", "300000", "-u", "20000"}
}

func mpirunArgs(flags []string, prog []string) []string {
	return append(append([]string{}, flags...), prog...)
}

// reference is what an undisturbed job prints, the first of its cluster. It takes
// no pauses between its steps.
func (c *cluster) reference(ranks, ppn int, prog []string) string {
	c.t.Helper()
	flags := []string{"-n", strconv.Itoa(ranks), "-ppn", strconv.Itoa(ppn)}
	return c.mpirun(3*time.Minute, mpirunArgs(flags, append(slices.Clone(prog), "-u", "0"))...)
}

// The main job: a node loses its power, the job goes on and ends with the
// output of an undisturbed run; then the repaired node is the spare of the
// next loss.
func TestJobPause(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asUsers(t, jobPause())
}

func jobPause() func(*testing.T, user) {
	return func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(2, 1)
		want := c.reference(2, 1, program(300))
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(300))...)
		const id = job.ID(2)
		epoch := job.Epoch(0)
		for loss := range 2 {
			epoch = c.awaitEpoch(id, epoch)
			node := c.nodeOf(id, loss%2)
			c.must("lam", "fail", string(node))
			c.await(time.Minute, fmt.Sprintf("recovery %d", loss+1), func() bool { return c.job(id).Recoveries == loss+1 })
			c.must("lam", "revive", string(node))
		}
		if got := c.metrics("lam_job_recoveries_total"); !slices.Equal(got, []string{`lam_job_recoveries_total{job_id="2"} 2`}) {
			t.Errorf("all nodes together say of the recoveries: %q", got)
		}
		code, got := r.wait()
		if code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		if !strings.Contains(r.err.String(), "2 recoveries") {
			t.Errorf("stderr %q has no summary of 2 recoveries", r.err.String())
		}
	}
}

// Two ranks a node, both lost at once. They talk through shared memory, and read long
// messages from each other's: both have to come back as they were, in the pod that is
// rolled back as in the one that is rebuilt. So has memory that the program shares.
func TestJobPauseTwoRanksPerNode(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		id := job.ID(0)
		for _, prog := range [][]string{
			{"pairs", "-n", "40", "-k", "10", "-m", "3000000", "-u", "50000"},
			{"window", "-n", "150", "-k", "50", "-u", "20000"},
		} {
			want := c.reference(4, 2, prog)
			r := c.start(4*time.Minute, mpirunArgs([]string{"-n", "4", "-ppn", "2", "--ckpt-interval", "500ms"}, prog)...)
			id += 2
			c.awaitEpoch(id, 0)
			if !sharesMemory(c.dir) {
				t.Errorf("%s: the ranks of a node do not talk through shared memory", prog[0])
			}
			node := string(c.nodeOf(id, 1))
			c.must("lam", "fail", node)
			if code, got := r.wait(); code != 0 || got != want || !strings.Contains(r.err.String(), "1 recovery") {
				t.Errorf("%s: exit code %d, output\n%s\nwant\n%s\nstderr\n%s", prog[0], code, got, want, r.err.String())
			}
			c.must("lam", "revive", node)
		}
	})
}

// sharesMemory reports whether a process of the cluster in dir has memory of the
// library's for messages within a node.
func sharesMemory(dir string) bool {
	return slices.ContainsFunc(leftovers(dir), func(p string) bool {
		pid, _, _ := strings.Cut(p, " ")
		maps, _ := os.ReadFile("/proc/" + pid + "/maps") // nothing: it has ended
		return strings.Contains(string(maps), "/dev/shm/ucx_shm_posix")
	})
}

// What happens to a long job on a cluster that is looked after: the daemons of all nodes
// end one after the other, and nobody notices; a node is drained, and its rank goes on
// elsewhere as foretold; another one is to be free by a time, and is so after the next
// checkpoint, or when the time has come for a job that takes none; a rank that is killed alone
// comes back. All ranks have the umask and the limits of mpirun's shell, the rebuilt ones as well.
func TestMaintenance(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.bootAgain(2, 1, "--slots", "2")
		want := c.reference(2, 1, program(450))
		const umask, stack = 0o026, 7 << 20
		restore := shellOf(t, umask, stack)
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(450))...)
		restore()
		epoch := c.awaitEpoch(2, 0)
		for _, node := range []string{"n1", "n2", "n3"} {
			if err := syscall.Kill(c.daemon(node), syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			epoch = c.awaitEpoch(2, epoch)
		}
		if n := c.job(2).Recoveries; n != 0 {
			t.Errorf("the deaths of daemons cost %d recoveries", n)
		}
		c.foretells("n1", "goes on on n3")
		c.drains("n2", "n3")
		out, err := c.command(time.Minute, "lam", "drain", "n1").CombinedOutput()
		if exit := exitCode(err); exit != job.ExitNoNodes || !strings.Contains(string(out), "stays on n1: rank 0 cannot go elsewhere: there is no spare") {
			t.Errorf("drain without a spare: exit code %d\n%s", exit, out)
		}
		c.foretells("n3", "waits for a spare: there is no spare")
		c.must("lam", "drain", "--off", "n1", "n2")
		careless := c.start(3*time.Minute, "-n", "1", "-H", "n3", "--ckpt-interval", "off", "lines", "2000", "10000")
		c.await(time.Minute, "another job on n3", func() bool { return c.job(3).State == job.Running })
		said := c.must("lam", "drain", "--by", "612s", "n3") // ranks have to leave 10 minutes before
		if !strings.HasPrefix(said, "job 2 (pairs): leaves n3 in time\njob 3 (lines): leaves n3 in time if it can be checkpointed") {
			t.Errorf("drain by a time says\n%s", said)
		}
		c.await(time.Minute, "n3 without ranks", func() bool { return c.job(2).Recoveries == 2 })
		if node := c.nodeOf(2, 1); node != "n2" {
			t.Errorf("rank 1 went from n3 to %s", node)
		}
		killOne(t, c.dir, "-n", "pairs")
		c.await(time.Minute, "a recovery", func() bool { return c.job(2).Recoveries == 3 })
		if n := countRanks(t, c.dir, "pairs", umask, stack); n != 2 {
			t.Errorf("%d ranks have the umask and the limits of their user, want 2", n)
		}
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		code, got := careless.wait()
		if want := c.undisturbed(1, "lines", "2000", "0"); code != 0 || got != want || !strings.Contains(careless.err.String(), "1 move") {
			t.Errorf("the job without checkpoints: exit code %d, output\n%s\nstderr\n%s", code, got, careless.err.String())
		}
	})
}

// shellOf gives what is started from now on a umask and a soft limit of the stack, until
// restore is called.
func shellOf(t *testing.T, umask int, stack uint64) (restore func()) {
	t.Helper()
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_STACK, &old); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_STACK, &syscall.Rlimit{Cur: stack, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	before := syscall.Umask(umask)
	return func() {
		syscall.Umask(before)
		if err := syscall.Setrlimit(syscall.RLIMIT_STACK, &old); err != nil {
			t.Error(err)
		}
	}
}

// countRanks counts the processes of a program in a cluster that have a umask and a limit
// of the stack. They must not have the timer slack of their daemon, which only root can read.
func countRanks(t *testing.T, dir, program string, umask uint32, stack uint64) (n int) {
	t.Helper()
	for _, p := range leftovers(dir) {
		f := strings.Fields(p)
		if len(f) < 2 || !strings.HasSuffix(f[1], program) {
			continue
		}
		pid, err := strconv.Atoi(f[0])
		if err != nil {
			t.Fatal(err)
		}
		st, err := procfs.ReadStatus(pid)
		if err != nil {
			t.Fatal(err)
		}
		limits, err := ptrace.ReadLimits(pid)
		if err != nil {
			t.Fatal(err)
		}
		if slack, err := os.ReadFile("/proc/" + f[0] + "/timerslack_ns"); err == nil && string(slack) != "50000\n" {
			t.Errorf("process %d has a timer slack of %s", pid, slack)
		}
		if st.Umask == umask && limits[syscall.RLIMIT_STACK].Cur == stack {
			n++
		}
	}
	return n
}

// foretells checks what `lam spares` says of the loss of a node with a rank of job 2.
func (c *cluster) foretells(node, want string) {
	c.t.Helper()
	for line := range strings.Lines(c.must("lam", "spares")) {
		if f := strings.Fields(line); len(f) > 5 && f[0] == node && f[1] == "2" && strings.HasSuffix(line, want+"\n") {
			return
		}
	}
	c.t.Errorf("the loss of %s: not %q\n%s", node, want, c.must("lam", "spares"))
}

// drains drains a node, whose rank 1 of job 2 has to be on another one then.
func (c *cluster) drains(node, to string) {
	c.t.Helper()
	out := c.must("lam", "drain", node)
	if at := c.nodeOf(2, 1); string(at) != to || !strings.HasSuffix(out, node+": no ranks are left there\n") {
		c.t.Errorf("rank 1 is on %s, want %s; drain says\n%s", at, to, out)
	}
	if out := c.must("lam", "nodes"); !strings.Contains(out, "drained") {
		c.t.Errorf("no drained node:\n%s", out)
	}
}

// exitCode is that of a command that has ended.
func exitCode(err error) int {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return 0
}

// killOne kills one process of the cluster in dir, whose command line has arg
// as its second word and whose program is called name.
func killOne(t *testing.T, dir, arg, name string) {
	t.Helper()
	for _, p := range leftovers(dir) {
		f := strings.Fields(p)
		if len(f) > 2 && strings.HasSuffix(f[1], name) && f[2] == arg {
			pid, err := strconv.Atoi(f[0])
			if err != nil {
				t.Fatal(err)
			}
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("no process %s %s", name, arg)
}

// Images outlive the cluster: a job is vacated, the cluster powered off, and a
// fresh one with half as many nodes restarts it.
func TestVacateAndRestart(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asUsers(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 0)
		want := c.reference(2, 1, program(200))
		r := c.start(2*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "500ms"}, program(200))...)
		c.awaitEpoch(2, 0)
		c.must("lam", "vacate", "2")
		code, first := r.wait()
		if code != 75 {
			t.Fatalf("vacated job: exit code %d, want 75\n%s", code, r.err.String())
		}
		c.must("lam", "halt")
		c.bootAgain(1, 0)
		c.mpirun(time.Minute, "-n", "2", "hello") // gets a number of its own
		c.must("lam", "restart", "--no-spare", "share", "2")
		attach := c.command(2*time.Minute, "lam", "attach", "2")
		out, err := attach.Output()
		if err != nil {
			t.Fatalf("attach: %v", err)
		}
		got := withoutComments(string(out))
		if !strings.HasSuffix(want, lastLine(got)+"\n") || lastLine(got) == "" {
			t.Errorf("restarted job printed\n%s\nafter\n%s\nwant the end of\n%s", got, first, want)
		}
	})
}

func lastLine(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return lines[len(lines)-1]
}

// The spare dies while it restores: the next one takes over, from the same
// epoch.
func TestSpareLostDuringRecovery(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 3, 2)
		want := c.reference(2, 1, program(150))
		r := c.start(3*time.Minute, mpirunArgs([]string{"-n", "2", "-ppn", "1", "--replicas", "3", "--ckpt-interval", "500ms"}, program(150))...)
		c.awaitEpoch(2, 0)
		c.must("lam", "fail", string(c.nodeOf(2, 1)))
		var spare job.NodeID
		c.await(time.Minute, "a recovery", func() bool {
			d := c.job(2)
			if d.State == job.Recovering || d.Recoveries > 0 {
				spare = d.Placement[1].Node
			}
			return spare != ""
		})
		c.must("lam", "fail", string(spare))
		code, got := r.wait()
		if code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
	})
}

// Two nodes at once, within the promise of three replicas; then, with too few
// nodes left, a stop that can be restarted.
func TestTwoLossesAtOnce(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 3, 2)
		want := c.reference(3, 1, program(100))
		flags := []string{"-n", "3", "-ppn", "1", "--replicas", "3", "--no-spare", "abort", "--ckpt-interval", "500ms"}
		r := c.start(3*time.Minute, mpirunArgs(flags, program(100))...)
		c.awaitEpoch(2, 0)
		first, second := string(c.nodeOf(2, 1)), string(c.nodeOf(2, 2))
		both := c.command(time.Minute, "lam", "fail", first)
		if err := both.Start(); err != nil {
			t.Fatal(err)
		}
		c.must("lam", "fail", second)
		if err := both.Wait(); err != nil {
			t.Fatal(err)
		}
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		r = c.start(3*time.Minute, mpirunArgs(flags, program(400))...)
		c.awaitEpoch(3, 0)
		c.must("lam", "fail", string(c.nodeOf(3, 0)))
		if code, _ := r.wait(); code != 75 || !strings.Contains(r.err.String(), "lam restart 3") {
			t.Errorf("no spare left: exit code %d, stderr %q; want 75 and how to restart", code, r.err.String())
		}
	})
}
