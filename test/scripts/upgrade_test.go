package scripts

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/slurmtest"
)

// upgrades are the stories in which lampause is replaced while a job waits for its next run.
func upgrades(t *testing.T) []slurmtest.Story {
	t.Helper()
	old := release.Third.Programs(t) // the last whose checkpoints have no copy of the programs
	nodes := readScript(t, "testdata/upgrades/steps.job")
	one := nodes
	one.faults = slices.Clone(nodes.faults)
	one.faults[1].kind = "crash"
	one.text = strings.Replace(one.text, "--nodes=2 --ntasks-per-node=1", "--nodes=1 --ntasks=2", 1)
	return append([]slurmtest.Story{
		{Name: "upgrade-after-loss-and-limit", Nodes: 5, Tell: readScript(t, "testdata/upgrades/spare.job").survivesUpgrade},
		{Name: "upgrade-release", Nodes: 3, Tell: one.findsRelease(old, "PATH")},
		{Name: "upgrade-release-nodes", Nodes: 4, Tell: nodes.findsRelease(old, "LAM_OLD_PROGRAMS")},
		{Name: "upgrade-release-copies", Nodes: 4, Tell: nodes.outlivesRelease(release.Fourth.Programs(t))},
		{Name: "upgrade-queued-network", Nodes: 4, Tell: nodes.queuedByRelease(release.Fifth.Programs(t), "--lam-network=tap", "--lam-promotion=all")},
	}, slurmtest.Sample(t, 2,
		slurmtest.Story{Name: "upgrade-stored-network", Nodes: 4, Tell: nodes.outlivesRelease(release.Fifth.Programs(t), "--lam-network=tap")},
		slurmtest.Story{Name: "upgrade-stored-default", Nodes: 4, Tell: nodes.outlivesRelease(release.Fifth.Programs(t))},
		slurmtest.Story{Name: "upgrade-refusal", Nodes: 3, Tell: one.asksForRelease(old)},
		slurmtest.Story{Name: "upgrade-before-checkpoint", Nodes: 2, Tell: one.startsAgain(old)},
		slurmtest.Story{Name: "upgrade-refusal-nodes", Nodes: 4, Tell: nodes.asksForRelease(old)},
		slurmtest.Story{Name: "upgrade-one-node", Nodes: 3, Tell: one.survivesUpgrade},
	)...)
}

// upgrading installs the programs of from for a story, and has today's replace them when a time limit or a lost
// node has ended a run. It returns the path of lam.
func (s *script) upgrading(t *testing.T, c *slurmtest.Cluster, from string) string {
	bin := filepath.Join(c.Dir, "bin")
	release.Install(t, from, bin)
	must(t, os.Chown(bin, c.Site.UID, c.Site.GID))
	s.between = func(f fault) {
		if f.kind == "limit" || f.losesNode() {
			release.Upgrade(t, filepath.Dir(c.Dir), bin)
		}
	}
	return filepath.Join(bin, "lam")
}

// survivesUpgrade: a job of today's build needs nothing of the programs that it began with, and stores them once.
func (s script) survivesUpgrade(t *testing.T, c *slurmtest.Cluster) {
	lam := s.upgrading(t, c, filepath.Dir(c.Dir))
	upgrade := s.between
	s.between = func(f fault) {
		found, err := c.Command("find", c.Dir+"/protected/.lam", "-path", "*/pod*/x*.pages").Output()
		must(t, err)
		paths := strings.Fields(string(found))
		first := map[string]os.FileInfo{}
		for _, path := range paths {
			info, err := os.Stat(path)
			must(t, err)
			if other := first[info.Name()]; other != nil && !os.SameFile(info, other) {
				t.Errorf("after %v, %s is a second copy", f, path)
			}
			first[info.Name()] = info
		}
		if len(paths) == 0 {
			t.Errorf("after %v, no image has a copy of lam", f)
		}
		upgrade(f)
	}
	s.equalUnder(t, c, lam, "sbatch")
}

// outlivesRelease: a job of a release goes on with the copies of the old programs that its checkpoints have.
func (s script) outlivesRelease(old string, flags ...string) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		s.equalUnder(t, c, append([]string{s.upgrading(t, c, old), "sbatch"}, flags...)...)
	}
}

// queuedByRelease: a job that a release has submitted with its options has all its runs under today's programs.
func (s script) queuedByRelease(old string, flags ...string) func(*testing.T, *slurmtest.Cluster) {
	const submit = `said=$("$0" sbatch --hold "$@") || exit
cp "$TODAY"/lam* "$TODAY"/mpirun "$TODAY"/*.so "$0.new" && mv "$0.new"/* "${0%/*}" && scontrol release "${said##* }" && echo "$said"`
	return func(t *testing.T, c *slurmtest.Cluster) {
		lam := s.upgrading(t, c, old)
		must(t, c.Command("mkdir", lam+".new").Run())
		s.equalUnder(t, c, append([]string{"env", "TODAY=" + filepath.Dir(c.Dir), "sh", "-c", submit, lam}, flags...)...)
	}
}

// findsRelease: a job of a release finds the old programs by a variable, and needs them only until its next checkpoint.
func (s script) findsRelease(old, variable string) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		lam, kept := s.upgrading(t, c, old), filepath.Join(c.Dir, "kept")
		release.Install(t, old, kept)
		upgrade := s.between
		s.between = func(f fault) {
			if upgrade(f); f == s.faults[len(s.faults)-1] {
				must(t, os.RemoveAll(kept))
			}
		}
		s.equalUnder(t, c, "sh", "-c", "export "+variable+"=${"+variable+":+$"+variable+`:}$0; exec "$@"`, kept, lam, "sbatch")
	}
}

// asksForRelease: without the old programs the job stops, and resumes by what its log says.
func (s script) asksForRelease(old string) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		want, lam := s.undisturbed(t, c), s.upgrading(t, c, old)
		s.faults = s.faults[:2]
		got := runScript(t, c, "protected", s, lam, "sbatch")
		job := c.Job(got.id)
		advice := regexp.MustCompile(`(?s)(LAM_BATCH_JOB=\S+) .*export (\w+=)DIRECTORY`).FindStringSubmatch(got.messages)
		if got.status != "FAILED 65:0" || job["Restarts"] != "2" || advice == nil || !strings.Contains(got.files["log"], "a on 2: step 2") {
			t.Fatalf("%sgot %s after %s requeues, with the log %q; want FAILED 65:0 after 2, with step 2 and advice",
				got.messages, got.status, job["Restarts"], got.files["log"])
		}
		if plain := c.Job(want.id); job["ExcNodeList"] != plain["ExcNodeList"] {
			t.Errorf("%s are excluded, want %s", job["ExcNodeList"], plain["ExcNodeList"])
		}
		release.Install(t, old, c.Dir+"/kept")
		s.faults = nil
		got = newRun(t, c, "protected").play(s, advice[1], advice[2]+c.Dir+"/kept", lam, "sbatch")
		progtest.WantSettled(t, got.messages)
		if d := got.differences(want); d != "" || !resumed.MatchString(got.messages) {
			t.Errorf("%s%sthe next job did not resume to an equal result: %s", d, got.messages, got.status)
		}
	}
}

// startsAgain: another lam is no change to the inputs of a job that has no checkpoint yet.
func (s script) startsAgain(old string) func(*testing.T, *slurmtest.Cluster) {
	return func(t *testing.T, c *slurmtest.Cluster) {
		s.text, s.faults = "#!/bin/sh\nsolve a\n", []fault{{kind: "crash", point: "a.1"}}
		lam := s.upgrading(t, c, old)
		s.equalUnder(t, c, lam, "sbatch")
	}
}
