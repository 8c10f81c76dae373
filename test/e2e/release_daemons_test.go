package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// anyDaemon runs the lamd that is its first argument, in the terms of its release.
const anyDaemon = `lamd=$1; shift
"$lamd" run -h 2>&1 | grep -q private-network && set -- $(echo "$@" | sed 's/--local/--network host/')
exec "$lamd" run "$@"`

// startUnderDaemons starts a job with the programs of from, in a cluster whose daemons can be replaced, and checkpoints it.
func startUnderDaemons(c *cluster, from string) *stagedJob {
	today := c
	c = c.withPrograms(c.dir + "/bin")
	release.Install(c.t, from, c.bins)
	formattest.Must(c.t, os.WriteFile(c.dir+"/daemon.sh", []byte(anyDaemon), 0o644))
	today.bootAgain(2, 1, "--daemon", "/bin/sh "+c.dir+"/daemon.sh "+c.bins+"/lamd")
	s := c.startStaged("")
	c.must("lam", "checkpoint", s.id.String())
	return s
}

// replaceDaemons installs the programs of from, and has some nodes start their daemons again.
func replaceDaemons(c *cluster, from string, nodes ...job.NodeID) {
	release.Install(c.t, from, c.bins)
	for _, node := range nodes {
		formattest.Must(c.t, syscall.Kill(c.daemon(string(node)), syscall.SIGKILL))
	}
}

// awaitCheckpoint waits until the new daemons can checkpoint the job.
func (s *stagedJob) awaitCheckpoint() {
	s.c.t.Helper()
	s.c.await(releaseWait, "a checkpoint", func() bool { return s.c.command(releaseWait, "lam", "checkpoint", s.id.String()).Run() == nil })
}

// TestPodsOfAnotherBuildAreRefused: a daemon does not start above them, after an upgrade or a downgrade, and the job
// goes on when the right one is back.
func TestPodsOfAnotherBuildAreRefused(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, []release.Commit{release.Fourth, release.Fifth}, func(c *cluster, rel release.Commit) {
		pods, daemons, refusal := rel.Programs(c.t), c.bins, "lam halt"
		if rel == release.Fourth {
			pods, daemons, refusal = daemons, pods, "written by a newer release"
		}
		s := startUnderDaemons(c, pods)
		s.awaitRefusal(daemons, refusal)
		release.Install(c.t, pods, s.c.bins)
		s.awaitCheckpoint()
		s.pass(0, 1, 2)
		s.wantUndisturbed(s.endsWith(0))
	})
}

// TestHaltEndsPodsOfAnotherBuild follows the advice of the refusal.
func TestHaltEndsPodsOfAnotherBuild(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, []release.Commit{release.Fifth}, func(c *cluster, rel release.Commit) {
		s := startUnderDaemons(c, rel.Programs(c.t))
		s.awaitRefusal(c.bins, "lam halt")
		s.c.must("lam", "halt")
		findInProc(c, s.dir+"/stages", 0)
		s.run.wait()
		printed := s.run.out.String()
		s.c.bootAgain(2, 1)
		s.wantUndisturbed(printed + s.restartOn(s.c))
	})
}

// TestHaltEndsReleasedCluster: today's lam ends the cluster of each release, and its job.
func TestHaltEndsReleasedCluster(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forEachRelease(t, func(c *cluster, rel release.Commit) {
		old := c.withPrograms(rel.Programs(c.t))
		old.bootAgain(2, 1)
		s := old.startStaged("")
		c.must("lam", "halt")
		findInProc(c, s.dir+"/stages", 0)
		s.run.wait()
	})
}

// awaitRefusal replaces the daemons of the job's nodes, and waits until each has logged the refusal.
func (s *stagedJob) awaitRefusal(daemons, refusal string) {
	nodes := []job.NodeID{s.c.nodeOf(s.id, 0), s.c.nodeOf(s.id, 1)}
	replaceDaemons(s.c, daemons, nodes...)
	for _, node := range nodes {
		s.c.await(releaseWait, "the refusal", func() bool {
			text, err := os.ReadFile(s.c.dir + "/r/" + string(node) + "/lamd.log")
			return err == nil && strings.Contains(string(text), refusal)
		})
	}
	findInProc(s.c, s.dir+"/stages", 2) // no rank was ended
}
