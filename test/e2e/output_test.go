package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// checkpointNow takes a checkpoint, however often the job puts it off.
func (c *cluster) checkpointNow(id job.ID) {
	c.t.Helper()
	c.await(patience, "a checkpoint", func() bool { return c.command(patience, "lam", "checkpoint", id.String()).Run() == nil })
}

// loseFirstPod powers the node of pod 0 off, and waits for the recovery.
func (c *cluster) loseFirstPod(id job.ID) {
	c.t.Helper()
	c.must("lam", "fail", string(c.nodeOf(id, 0)))
	c.await(patience, "the recovery", func() bool { return len(c.job(id).Bills) > 0 })
}

// chorusLines returns the lines of testdata/chorus.c in text, sorted.
func chorusLines(text string) []string {
	return slices.DeleteFunc(slices.Sorted(strings.Lines(text)), func(l string) bool { return !strings.HasPrefix(l, "> ") })
}

// A launcher inside the job merges the lines of its ranks, in another order after a rollback. They
// appear once, after a recovery and after a restart.
func TestLinesOfALauncherAppearOnce(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		t.Run("Open MPI recovers", func(t *testing.T) {
			if _, err := exec.LookPath(openMPI("mpicc")); err != nil {
				t.Skip(err)
			}
			c := boot(t, u, 2, 1)
			c.buildOpenMPI("testdata/chorus.c")
			c.chorus(func(*run) *run { c.loseFirstPod(1); return nil }, "-N", "1", "chorus.openmpi")
		})
		t.Run("hydra restarts", func(t *testing.T) {
			c := boot(t, u, 2, 1)
			if err := progtest.BuildMPI(t.Context(), ".", filepath.Join(c.bins, "chorus"), "-O1", "testdata/chorus.c"); err != nil {
				t.Fatal(err)
			}
			c.chorus(func(first *run) *run {
				c.must("lam", "fail", string(c.nodeOf(1, 0)))
				first.endsWith(job.ExitCheckpoint)
				return c.startCommand(patience, "lam", "restart", "--attach", "1")
			}, "--launcher", "hydra", "--on-failure", "abort", "chorus")
		})
	})
}

// chorus runs that program on two ranks, and calls disturb one act after a checkpoint. disturb returns
// the client that follows the first, if any.
func (c *cluster) chorus(disturb func(first *run) *run, args ...string) {
	const acts, lines = 3, 20
	gates := filepath.Join(c.dir, "gates")
	c.must("/bin/mkdir", gates)
	first := c.start(2*patience, slices.Concat([]string{"-n", "2", "--ckpt-interval", "1h"}, args, []string{gates, fmt.Sprint(acts), fmt.Sprint(lines)})...)
	want := ""
	open := func(act int) {
		c.must("/bin/touch", fmt.Sprint(gates, "/", act))
		for i := 0; i < 2*lines && act < acts; i++ {
			want += fmt.Sprintf("> rank %d act %d line %d\n> refrain\n", i%2, act, i/2)
		}
	}
	printed := func() bool { return len(first.out.String()) >= len(want) }
	open(0)
	c.await(patience, "the first act", printed)
	c.checkpointNow(1)
	open(1)
	c.await(patience, "the second act", printed)
	c.must("/bin/touch", gates+"/reverse")
	clients := []*run{first}
	if next := disturb(first); next != nil {
		clients = append(clients, next)
	}
	open(2)
	open(3)
	clients[len(clients)-1].endsWith(0)
	var out, errs string
	for _, r := range clients {
		out, errs = out+r.out.String(), errs+r.err.String()
	}
	if !slices.Equal(chorusLines(out), chorusLines(want)) || !slices.Equal(chorusLines(errs), chorusLines(want)) {
		c.t.Errorf("want %d lines each; stdout:\n%s\nstderr:\n%s", strings.Count(want, "\n"), out, errs)
	}
}

// The reader of mpirun stalls, a checkpoint is taken, and the node with the unread output dies.
func TestStalledReaderLosesNothing(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		const lines = 40_000 // more than the backlog holds even before mpirun has connected, so the job cannot end
		cmd := c.command(2*patience, "mpirun", "--ckpt-interval", "1h", "sh", "-c", fmt.Sprint("seq -f %0999g 7000; touch printed; exec seq -f %0999g 7001 ", lines))
		var said stream
		cmd.Stderr = &said
		pipe, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		c.await(patience, "7 MB of output", func() bool {
			_, err := os.Stat(filepath.Join(cmd.Dir, "printed"))
			return err == nil
		})
		c.checkpointNow(1)
		c.loseFirstPod(1)
		var want []byte
		for i := range lines {
			want = fmt.Appendf(want, "%0999d\n", i+1)
		}
		got, _ := io.ReadAll(pipe) // an error shows as missing output
		if err := cmd.Wait(); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%v; %d of %d bytes\n%s", err, len(got), len(want), said.String())
		}
	})
}

// A job without a client is blocked when its backlog is full, says so, and resumes with lam attach.
func TestDetachedJobWaitsForAReader(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 1, 0)
		const size = 40_000_000
		r := c.start(patience, "--ckpt-interval", "off", "sh", "-c", fmt.Sprint("echo ready; until [ -e gate ]; do sleep 0.05; done; head -c ", size, " /dev/zero"))
		c.await(patience, "the job", func() bool { return r.out.String() != "" })
		if err := r.cmd.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		r.endsWith(128 + int(syscall.SIGHUP))
		c.must("/bin/touch", "gate")
		c.await(patience, "the report", func() bool { return strings.Contains(c.must("lam", "jobs"), "lam attach 1") })
		out, err := c.command(patience, "/bin/bash", "-o", "pipefail", "-c", "lam attach 1 | wc -c").Output()
		if err != nil || string(out) != fmt.Sprintln(size) || len(find(c.events(1), "output.blocked")) == 0 {
			t.Errorf("%v; %s bytes; events %+v", err, out, c.events(1))
		}
	})
}

// A job moves to a new cluster twice. The first time nobody has read its output; the second time a
// client has, after the checkpoint. Every line appears once.
func TestOutputOverNewClusters(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 1, 0)
		reach := func(name string) {
			c.await(patience, name, func() bool {
				_, err := os.Stat(filepath.Join(c.dir, name))
				return err == nil
			})
		}
		stored := filepath.Join(c.dir, "stored")
		vacate := func() { c.must("lam", "vacate", c.awaitNewestJob().String(), "--to", stored) }
		restart := func() *run {
			c.must("lam", "halt", "--purge")
			c.bootAgain(1, 0)
			return c.startCommand(patience, "lam", "restart", "--attach", stored)
		}
		first := c.start(patience, "--ckpt-interval", "1h", "--output", "committed", "sh", "-c",
			"for i in 1 2; do echo $i; : >at$i; until [ -e gate$i ]; do sleep 0.05; done; done; echo end")
		reach("at1")
		if err := first.cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		first.wait()
		vacate()
		second := restart()
		c.await(patience, "the unread line", func() bool { return second.out.String() != "" })
		c.must("/bin/touch", "gate1")
		reach("at2")
		vacate()
		second.endsWith(job.ExitCheckpoint)
		third := restart()
		c.must("/bin/touch", "gate2")
		third.endsWith(0)
		if !strings.Contains(second.err.String(), "no record") || strings.Contains(third.err.String(), "no record") {
			t.Errorf("only the second client lacks a record:\n%s%s", second.err.String(), third.err.String())
		}
		if got := first.out.String() + second.out.String() + third.out.String(); got != "1\n2\nend\n" {
			t.Errorf("%q", got)
		}
	})
}

// mpirun prints a line after the checkpoint and is killed. The job restarts under a new number.
func TestOutputUnderANewNumber(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 1, 0)
		stored := filepath.Join(c.dir, "stored")
		first := c.start(patience, "--ckpt-interval", "1h", "sh", "-c",
			"for i in 1 2; do echo $i; until [ -e gate$i ]; do sleep 0.05; done; done; echo end >&2; until [ -e gate3 ]; do sleep 0.05; done; echo 3")
		c.await(patience, "the first line", func() bool { return first.out.String() != "" })
		c.await(patience, "a checkpoint", func() bool { return c.command(patience, "lam", "checkpoint", "1", "--to", stored).Run() == nil })
		c.must("/bin/touch", "gate1")
		c.await(patience, "the second line", func() bool { return first.out.String() == "1\n2\n" })
		c.must("/bin/touch", "gate2")
		c.await(patience, "the frame after that line was recorded", func() bool { return strings.Contains(first.err.String(), "end\n") })
		if err := first.cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		first.wait()
		c.must("lam", "vacate", "1")
		next := c.startCommand(patience, "lam", "restart", "--attach", stored)
		c.must("/bin/touch", "gate3")
		if got := next.endsWith(0); got != "3\n" || strings.Contains(next.err.String(), "no record") {
			t.Errorf("%q\n%s", got, next.err.String())
		}
	})
}
