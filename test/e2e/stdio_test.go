package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// The node of rank 0 dies while that rank reads the standard input: what it
// had read since the epoch is given to it again, and each line comes out once.
func TestInputSurvivesANodeLoss(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		// More than the pod takes ahead of its rank: some of it comes after the
		// checkpoint that the job goes back to, and mpirun gives it again.
		const lines = 1500
		long := strings.Repeat("x", 2000)
		var in, want strings.Builder
		for i := range lines {
			fmt.Fprintf(&in, "input %d %s\n", i, long)
			fmt.Fprintf(&want, "%d: input %d %s\n", i+1, i, long)
		}
		for i, mode := range []string{"live", "committed"} {
			id := job.ID(i + 1)
			r := &run{c: c, done: make(chan struct{})}
			r.cmd = c.command(2*time.Minute, "mpirun", "-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "--output", mode, "echo", "3000")
			r.cmd.Stdin = strings.NewReader(in.String())
			r.cmd.Stdout, r.cmd.Stderr = &r.out, &r.err
			go func() {
				defer close(r.done)
				r.waited = r.cmd.Run()
			}()
			c.await(20*time.Second, "the job", func() bool { return c.job(id).State == job.Running })
			c.awaitEpoch(id, 0)
			node := c.nodeOf(id, 0)
			c.must("lam", "fail", string(node))
			code, out := r.wait()
			numbered, summary, _ := strings.Cut(out, "read ")
			if code != 0 || numbered+afterLine(summary) != want.String() || !strings.Contains(summary, "everywhere") {
				t.Errorf("%s: exit code %d, %d bytes of %d\n%s", mode, code, len(out), want.Len(), r.err.String())
			}
			if c.job(id).Recoveries != 1 {
				t.Errorf("%s: %d recoveries", mode, c.job(id).Recoveries)
			}
			c.must("lam", "revive", string(node))
		}
	})
}

// Ranks go on printing while the images of a vacate are written. A restart prints that again,
// so it is not committed.
func TestCommittedOutputComesOnceOverARestart(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		const lines = 4000
		r := c.start(2*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "500ms", "--output", "committed", "lines", fmt.Sprint(lines), "1000")
		c.awaitEpoch(1, 0)
		c.must("lam", "vacate", "1")
		code, first := r.wait()
		all := first + c.must("lam", "restart", "1", "--attach")
		if got := strings.Count(all, "\n"); code != job.ExitCheckpoint || first == "" || got != 2*(lines+1) || !inOrder(all, 0) || !inOrder(all, 1) {
			t.Errorf("exit code %d after %d bytes; %d lines in all, want %d", code, len(first), got, 2*(lines+1))
		}
	})
}

// afterLine is what follows the first line of s.
func afterLine(s string) string {
	_, rest, _ := strings.Cut(s, "\n")
	return rest
}

// mpirun is killed; attach goes on with the very next byte, also when the daemon
// that leads the job ends meanwhile, in order; a third reader gets everything
// from the start, after the end, too.
func TestAttachGoesOnWhereOutputStopped(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		var want []string
		for rank := range 2 {
			for i := range 300 {
				want = append(want, fmt.Sprintf("rank %d line %d", rank, i))
			}
			want = append(want, fmt.Sprintf("rank %d done after 300", rank))
		}
		printed := filepath.Join(t.TempDir(), "out")
		f, err := os.Create(printed)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		cmd := c.command(time.Minute, "mpirun", "-n", "2", "-ppn", "1", "lines", "300", "10000")
		cmd.Stdout = f
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		lines := func(n int) func() bool {
			return func() bool {
				now, err := os.ReadFile(printed)
				return err == nil && bytes.Count(now, []byte{'\n'}) > n
			}
		}
		c.await(30*time.Second, "some output", lines(50))
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() // killed
		attach := c.command(time.Minute, "lam", "attach", "1")
		attach.Stdout = f
		if err := attach.Start(); err != nil {
			t.Fatal(err)
		}
		c.await(30*time.Second, "more output", lines(200))
		if err := syscall.Kill(c.daemon(c.leader()), syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if err := attach.Wait(); err != nil {
			t.Fatalf("attach: %v", err)
		}
		got, err := os.ReadFile(printed)
		if err != nil {
			t.Fatal(err)
		}
		all := c.must("lam", "attach", "1", "--from-start")
		for name, text := range map[string]string{"mpirun and attach": string(got), "attach --from-start": all} {
			if sortedLines(text) != sortedLines(strings.Join(want, "\n")) {
				t.Errorf("%s: %d lines, want %d", name, strings.Count(text, "\n"), len(want))
			}
			for rank := range 2 {
				if !inOrder(text, rank) {
					t.Errorf("%s: the lines of rank %d are not in order", name, rank)
				}
			}
		}
	})
}

// inOrder reports whether the numbered lines of a rank come in order.
func inOrder(text string, rank int) bool {
	var numbers []int
	for line := range strings.Lines(text) {
		var r, n int
		if k, err := fmt.Sscanf(line, "rank %d line %d", &r, &n); k == 2 && err == nil && r == rank {
			numbers = append(numbers, n)
		}
	}
	return slices.IsSorted(numbers)
}

// committed is a checkpoint; the first may have been given up, as the ranks were not connected yet.
var committed = regexp.MustCompile(`job 1: epoch \d+ committed`)

// A signal takes a checkpoint; Ctrl-Z and fg at mpirun suspend and resume the job; Ctrl-C ends it, and Ctrl-C
// twice ends mpirun also when the cluster has lost its majority: until then mpirun
// and the listings say which nodes are missing.
func TestTerminalSignals(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		r := c.start(time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "off", "--ckpt-signal", "USR1", "lines", "100000", "10000")
		c.await(30*time.Second, "the job", func() bool { return c.job(1).State == job.Running })
		send := func(s syscall.Signal) {
			t.Helper()
			if err := r.cmd.Process.Signal(s); err != nil {
				t.Fatal(err)
			}
		}
		send(syscall.SIGUSR1)
		c.awaitEpoch(1, 0)
		send(syscall.SIGTSTP)
		c.await(30*time.Second, "suspension", func() bool { return c.job(1).State == job.Suspended })
		c.await(30*time.Second, "mpirun to stop", func() bool {
			stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", r.cmd.Process.Pid))
			return err == nil && bytes.Contains(stat, []byte(") T "))
		})
		send(syscall.SIGCONT)
		c.await(30*time.Second, "resumption", func() bool { return c.job(1).State == job.Running })
		send(syscall.SIGINT)
		if code, _ := r.wait(); code != 128+int(syscall.SIGTERM) || !committed.MatchString(r.err.String()) {
			t.Errorf("exit code %d\n%s", code, r.err.String())
		}
		if u.name == "root" {
			return // the rest does not depend on who runs it
		}
		said, err := os.Create(filepath.Join(t.TempDir(), "said"))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = said.Close() }()
		cmd := c.command(time.Minute, "mpirun", "-n", "2", "-ppn", "1", "lines", "100000", "10000")
		cmd.Stderr = said
		ended := make(chan error, 1)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		go func() { ended <- cmd.Wait() }()
		c.await(30*time.Second, "the next job", func() bool { return c.job(2).State == job.Running })
		c.must("lam", "fail", "n2")
		c.must("lam", "fail", "n3")
		c.await(30*time.Second, "word of what is missing", func() bool {
			text, err := os.ReadFile(said.Name())
			return err == nil && bytes.Contains(text, []byte("no answer from n2, n3"))
		})
		if list := c.must("lam", "nodes", "-o", "json"); !strings.Contains(list, `"old": true`) {
			t.Errorf("not marked as old: %s", list)
		}
		c.await(30*time.Second, "the end of mpirun", func() bool {
			_ = cmd.Process.Signal(syscall.SIGINT) // it may have ended
			return len(ended) > 0
		})
		if <-ended; cmd.ProcessState.ExitCode() != 130 {
			t.Errorf("exit code %d", cmd.ProcessState.ExitCode())
		}
	})
}

// The demonstration, with its default kernel or, in a sample, a shorter one.
func TestDemo(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		tmp := c.sessions.login.TmpDir
		args := []string{"-u", "LAM_RUNTIME_DIR", "-u", "LAM_STATE_DIR", "lam", "demo", "--ranks", "2"}
		if tier.Sampled() {
			args = append(args, "--kernel", "ep.B")
		}
		out, err := c.command(10*time.Minute, "/usr/bin/env", args...).CombinedOutput()
		if err != nil || !bytes.Contains(out, []byte("EQUAL in every digit")) {
			t.Errorf("%v\n%s", err, out)
		}
		if left, err := filepath.Glob(tmp + "/lamdemo*"); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	})
}
