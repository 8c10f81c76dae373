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

// earlyScript changes files in ways that must not happen twice, and waits for a gate before MPI_Init.
const earlyScript = `set -e; r=${PMI_RANK:-$OMPI_COMM_WORLD_RANK}
mkdir dir.$r; mv input.$r dir.$r; echo more >>dir.$r/input.$r
[ $r != 0 ] || echo prepared
until [ -e $2/init ]; do sleep 0.05; done; exec $1 $2 stdin`

// A job without a checkpoint loses its first node before MPI_Init, and another one later. Output and files
// are those of the plain launcher, and mpirun reports each loss while the job still runs.
func TestLossBeforeFirstCheckpoint(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		t.Run("Open MPI", func(t *testing.T) {
			c := needOpenMPI(t, u, "testdata/stages.c")
			c.loseEarly("stages.openmpi", []string{openMPI("mpirun"), "--oversubscribe"}, "--launcher", "openmpi")
		})
		t.Run("MPICH", func(t *testing.T) {
			c := boot(t, u, 2, 1)
			program := filepath.Join(c.dir, "stages")
			if err := progtest.BuildMPI(t.Context(), ".", program, "-O1", "testdata/stages.c"); err != nil {
				t.Fatal(err)
			}
			c.loseEarly(program, []string{progtest.NeedMPI(t)})
		})
	})
}

func (c *cluster) loseEarly(program string, plain []string, flags ...string) {
	t := c.t
	c.must("/bin/sh", "-ec", "mkdir calm loss open gates; touch open/init open/0 open/1 open/2; echo old | tee calm/input.0 calm/input.1 loss/input.0 loss/input.1")
	start := func(dir, gates string, line ...string) *run {
		cmd := c.command(5*time.Minute, "/usr/bin/env", append(line, "-n", "2", "sh", "-c", earlyScript, "sh", program, filepath.Join(c.dir, gates))...)
		cmd.Dir, cmd.Stdin = filepath.Join(c.dir, dir), strings.NewReader("11\n22\n33\n")
		return c.follow(cmd)
	}
	want := start("calm", "open", plain...).endsWith(0)
	r := start("loss", "gates", append([]string{"mpirun", "-ppn", "1", "--ckpt-interval", "1h"}, flags...)...)
	advance := func(line string, gates ...string) {
		for _, g := range gates {
			if err := os.WriteFile(filepath.Join(c.dir, "gates", g), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		c.await(time.Minute, line, func() bool { return r.ended() || strings.Contains(r.out.String(), line) })
	}
	lose := func(pod int) {
		report := fmt.Sprintf("mpirun: job 1: lost node %s; no checkpoint yet, starting again\n", c.nodeOf(1, pod))
		c.loseNode(1, pod)
		c.await(time.Minute, report, func() bool {
			_, after, _ := strings.Cut(r.err.String(), report)
			return strings.Contains(after, "mpirun: job 1: recovered, started again\n")
		})
	}
	advance("prepared")
	lose(0)
	advance("stage 1", "init", "0")
	lose(1)
	advance("stage 2", "1")
	c.must("lam", "checkpoint", "1")
	if first := find(c.events(1), "checkpoint.abandoned"); int(c.job(1).Epoch) != len(first)+1 {
		t.Errorf("the first checkpoint is epoch %d, after %d that were abandoned", c.job(1).Epoch, len(first))
	}
	advance("stage 2", "2")
	c.sameFiles(r, "loss", want)
}

// The leader dies with ranks on it, and mpirun is gone, too. An empty input ends all the same.
func TestEarlyLossOfLeaderAndMpirun(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 3, 0)
		c.must("/bin/mkdir", "work")
		r := c.start(2*time.Minute, "-n", "3", "-ppn", "1", "--ckpt-interval", "1h", "-wdir", c.dir+"/work",
			"sh", "-c", "cat; echo once | tee -a log.$PMI_RANK; until [ -e ../gate ]; do sleep 0.05; done")
		const want = "once\nonce\nonce\n"
		c.await(time.Minute, "the ranks print", func() bool { return r.out.String() == want })
		if err := r.cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		leader := c.leader()
		c.must("lam", "fail", leader)
		c.await(time.Minute, "the job waits for a node", func() bool { return c.job(1).State == "RECOVERING" })
		c.must("lam", "revive", leader)
		c.await(time.Minute, "the recovery", func() bool { return c.job(1).Recoveries > 0 })
		c.must("/bin/touch", "gate")
		out := c.must("lam", "attach", "--from-start", "1")
		if logs := c.must("/bin/sh", "-c", "cat work/*"); out != want || logs != want {
			t.Errorf("output %q, files %q, want %q", out, logs, want)
		}
	})
}

// A rank that is killed in every run does not start the job again for ever.
func TestStartsAgainFiveTimes(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		c.must("/bin/mkdir", "work")
		r := c.start(2*time.Minute, "-n", "1", "--ckpt-interval", "1h", "-wdir", c.dir+"/work", "sh", "-c", "echo once | tee -a log; kill -9 $$")
		out := r.endsWith(137)
		if log := c.must("/bin/cat", "work/log"); out != "once\n" || log != out || c.job(1).Recoveries != 5 {
			t.Errorf("output %q, file %q after %d recoveries\n%s", out, log, c.job(1).Recoveries, r.err.String())
		}
	})
}

// Before the first checkpoint there is no copy of the program: a new version must not pass for the old one.
func TestStartsAgainWithRebuiltProgram(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		build := func(body string) {
			c.must("/bin/sh", "-ec", `mkdir -p work; printf '#!/bin/sh\n%s\n' "$0" >new; chmod +x new; mv new program`, body)
		}
		build("echo ready; sleep 600")
		r := c.start(2*time.Minute, "-n", "1", "--ckpt-interval", "1h", "-wdir", c.dir+"/work", c.dir+"/program")
		c.await(time.Minute, "the start", func() bool { return r.out.String() == "ready\n" })
		build("echo ready")
		c.must("lam", "fail", string(c.nodeOf(1, 0)))
		if r.endsWith(70); !strings.Contains(r.err.String(), c.dir+"/program was changed") {
			t.Errorf("the program is not named:\n%s", r.err.String())
		}
	})
}

// Of the files in its directory that changed, a job that starts again names those that it reads, even if the
// node that read them is lost later.
func TestStartsAgainWithEditedInput(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		s := newStoppedJob(boot(t, u, 2, 1))
		sh := func(script string) { s.must("/bin/sh", "-ec", "cd "+s.work+"; "+script) }
		for _, id := range []job.ID{1, 2} {
			sh("rm -f ../../a; echo old | tee INCAR own foreign")
			r := s.begin("run", "-n", "1", "--ckpt-interval", "1h", "sh", "-c",
				`read x <own; echo more >>own; read x <INCAR; echo at a; [ $x = old ] || echo at b; until [ -e $0/a ]; do sleep 0.05; done`, s.dir)
			s.reach(r, "a")
			sh("echo new | tee INCAR foreign")
			s.loseNode(id, 0)
			s.reach(r, "b")
			if id == 2 {
				s.await(time.Minute, "a checkpoint", func() bool { return s.command(time.Minute, "lam", "checkpoint", "2").Run() == nil })
				s.loseNode(id, 0)
			}
			s.put(s.dir, "a", "")
			r.endsWith(job.ExitInternal)
			if said := r.err.String(); !strings.Contains(said, "/INCAR was changed") || strings.Contains(said, "/own was") || strings.Contains(said, "/foreign") {
				t.Errorf("job %v should name INCAR alone:\n%s", id, said)
			}
		}
	})
}
