package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/internal/check/formattest"
	"github.com/lampause/lampause/internal/check/release"
	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/job"
)

// startUnderDaemons starts a job with the programs of from, in a cluster whose daemons can be replaced, and checkpoints it.
func startUnderDaemons(c *cluster, from, network string) *stagedJob {
	c = c.withPrograms(c.dir + "/bin")
	release.Install(c.t, from, c.bins)
	c.bootAgain(2, 1, "--network", network, "--daemon", c.bins+"/lamd run --network "+network)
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

// TestReleasedPodsAreAdopted: today's daemons drive a release's pods, and after a recovery one of them beside one of today.
func TestReleasedPodsAreAdopted(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	adoptPods(t, "macvlan", (*cluster).loseOnly)
}

// In the hosts' network, the release's pods cannot restore connections with today's, so a loss rebuilds all.
func TestReleasedHostNetworkPodsAreAdopted(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	adoptPods(t, job.NetworkHost, (*cluster).loseNode)
}

func adoptPods(t *testing.T, network string, lose func(*cluster, job.ID, int)) {
	forReleases(t, release.Since(release.Fourth), func(c *cluster, rel release.Commit) {
		s := startUnderDaemons(c, rel.Programs(c.t), network)
		replaceDaemons(s.c, c.bins, "n1", "n2", "n3")
		s.awaitCheckpoint()
		if d := c.job(s.id); d.Recoveries > 0 {
			c.t.Errorf("the pods were not adopted: %+v", d.Job)
		}
		lose(s.c, s.id, 1)
		s.c.must("lam", "checkpoint", s.id.String())
		s.pass(0, 1, 2)
		s.wantUndisturbed(s.endsWith(0))
	})
}

// TestReleasedProtocolIsRefused: a daemon does not start above a pod that it cannot drive, and the job goes on when
// the right one is back.
func TestReleasedProtocolIsRefused(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, []release.Commit{release.Third, release.Fourth}, func(c *cluster, rel release.Commit) {
		pods, daemons, refusal := rel.Programs(c.t), c.bins, "put back the lamd that started it"
		if rel == release.Fourth { // a downgrade
			pods, daemons, refusal = daemons, pods, "written by a newer release"
		}
		s := startUnderDaemons(c, pods, "macvlan")
		nodes := []job.NodeID{s.c.nodeOf(s.id, 0), s.c.nodeOf(s.id, 1)}
		replaceDaemons(s.c, daemons, nodes...)
		for _, node := range nodes {
			c.await(releaseWait, "the refusal", func() bool {
				text, err := os.ReadFile(c.dir + "/r/" + string(node) + "/lamd.log")
				return err == nil && strings.Contains(string(text), refusal)
			})
		}
		findInProc(c, s.dir+"/stages", 2) // no rank was ended
		release.Install(c.t, pods, s.c.bins)
		s.awaitCheckpoint()
		s.pass(0, 1, 2)
		s.wantUndisturbed(s.endsWith(0))
	})
}
