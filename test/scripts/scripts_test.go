package scripts

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestScripts has a subtest sbatch-NAME and one srun-NAME for each script, and those of upgrades.
func TestScripts(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	c := slurmtest.StartSite(t, 16, "KillWait=60", "MinJobAge=3600", firstJob)
	install(t, c.Dir)
	var one, several, repeated []slurmtest.Story
	for _, s := range readScripts(t) {
		nodes := s.needsNodes()
		whole := slurmtest.Story{Name: "sbatch-" + s.name, Nodes: nodes, Tell: s.equalUnderSbatch}
		if s.nodes > 1 {
			several = append(several, whole)
		} else {
			one = append(one, whole)
		}
		// Lines of the script that are cut short do not remove their scratch files.
		repeated = append(repeated, slurmtest.Story{Name: "srun-" + s.name, Nodes: nodes, Tell: s.equalOrStopsUnderSrun, Leaves: `/tmp/(scratch/|tester\.).*|/dev/shm/\d+.*`})
	}
	stories := slices.Concat(upgrades(t), slurmtest.Sample(t, 3, several...), slurmtest.Sample(t, 7, one...), slurmtest.Sample(t, 2, repeated...))
	slices.SortStableFunc(stories, func(a, b slurmtest.Story) int { return b.Nodes - a.Nodes }) // the slow ones first
	c.Beside(t, stories...)
}

// TestScriptsAtOtherSites runs ten scripts under lam sbatch at each site that lacks something.
func TestScriptsAtOtherSites(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	for _, lacks := range tier.Names(t, 1, "rhel8", "nonet", "rhel8+nonet") {
		t.Run(lacks, func(t *testing.T) {
			sitetest.Imitate(t, strings.Split(lacks, "+")...)
			c := slurmtest.StartSite(t, 16, "KillWait=60", "MinJobAge=3600", firstJob)
			install(t, c.Dir)
			names := []string{"serial", "markers", "modules", "mpi4py", "cleanup-trap", "nodes-farm", "nodes-wrapper", "nodes-spare", "nodes-spare-openmpi", "nodes-fewer"}
			var stories []slurmtest.Story
			for _, s := range readScripts(t) {
				if slices.Contains(names, s.name) {
					stories = append(stories, slurmtest.Story{Name: s.name, Nodes: s.needsNodes(), Tell: s.equalUnderSbatch})
				}
			}
			if len(stories) != len(names) {
				t.Fatalf("found %d of the scripts %v", len(stories), names)
			}
			slices.SortStableFunc(stories, func(a, b slurmtest.Story) int { return b.Nodes - a.Nodes })
			c.Beside(t, slurmtest.Sample(t, 4, stories...)...)
		})
	}
}

// needsNodes counts the nodes of all runs of a script.
func (s script) needsNodes() int {
	nodes := s.nodes + s.spares + 1 // one to move to
	if s.losesNode() && !s.faults[len(s.faults)-1].losesNode() || s.nextNodes != nil {
		nodes++
	}
	return nodes
}

func install(t *testing.T, dir string) {
	t.Helper()
	must(t, progtest.Programs(t.Context(), "../..", dir))
	for name, cc := range map[string][]string{
		"solve": {"gcc"}, "solve-mpich": {"mpicc.mpich", "-DWITH_MPI"}, "solve-openmpi": {"mpicc.openmpi", "-DWITH_MPI"},
	} {
		args := append(cc[1:], "-o", filepath.Join(dir, name), "testdata/solve.c")
		if out, err := exec.CommandContext(t.Context(), cc[0], args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
	}
}

// undisturbed runs the script without lampause.
func (s script) undisturbed(t *testing.T, c *slurmtest.Cluster) result {
	t.Helper()
	s.faults, s.spares = nil, 0
	want := runScript(t, c, "plain", s, "sbatch")
	if !strings.HasSuffix(want.status, fmt.Sprintf(" %d:0", s.status)) {
		t.Fatalf("the script fails without lampause:\n%s", want.differences(result{}))
	}
	return want
}

// resumed also matches a script that reached its end on a spare after its batch host had died.
var resumed = regexp.MustCompile(`lam: run \d+.* (from checkpoint \d+|had ended after its script was lost)`)

func (s script) equalUnderSbatch(t *testing.T, c *slurmtest.Cluster) {
	s.equalUnder(t, c, "lam", "sbatch")
}

func (s script) equalUnder(t *testing.T, c *slurmtest.Cluster, sbatch ...string) {
	want := s.undisturbed(t, c)
	got := runScript(t, c, "protected", s, sbatch...)
	progtest.WantSettled(t, got.messages)
	if s.status != 0 && !strings.Contains(got.messages, "had ended after its script was lost") {
		if got.files[".lam"] == "" || !strings.Contains(got.messages, "is kept until") {
			t.Errorf("the failed job has no checkpoint:\n%s", got.messages)
		}
		delete(got.files, ".lam")
	}
	if d := got.differences(want); d != "" {
		t.Fatal(d)
	}
	// A job that began again from its first line could have the same result.
	resumes := len(s.faults)
	if s.losesNode() {
		resumes--
	}
	if n := len(resumed.FindAllString(got.messages, -1)); got.faults < len(s.faults) || n < resumes {
		t.Errorf("the job met %d of %d faults and resumed %d times:\n%s", got.faults, len(s.faults), n, got.messages)
	}
}

// harmless are scripts whose repeated lines lam srun can undo, so that it has no reason to stop.
var harmless = []string{
	"serial", "markers", "modules", "array", "hybrid", "mpi4py", "nodes-farm", "nodes-wrapper", "nodes-spare-openmpi", "skip-existing", "cleanup-trap",
}

func (s script) equalOrStopsUnderSrun(t *testing.T, c *slurmtest.Cluster) {
	want := s.undisturbed(t, c)
	got := runScript(t, c, "protected", s.withLamSrun(), "sbatch")
	delete(got.files, ".lam") // no call knows that it is the last of its script, so a later job removes the ledger
	stopped := !strings.HasPrefix(got.status, "COMPLETED") && strings.Contains(got.messages, "lam sbatch")
	switch d := got.differences(want); {
	case d == "" && got.faults == len(s.faults):
	case stopped && !slices.Contains(harmless, s.name):
		t.Logf("stopped:\n%s", got.messages)
	default:
		t.Errorf("after %d of %d faults:\n%s", got.faults, len(s.faults), d)
	}
}
