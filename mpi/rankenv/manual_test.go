package rankenv

import (
	"os"
	"path"
	"regexp"
	"slices"
	"testing"
)

// The manual has each variable that Make sets, by name or by a pattern.
func TestManualListsVariables(t *testing.T) {
	page, err := os.ReadFile("../../docs/changes.md")
	if err != nil {
		t.Fatal(err)
	}
	patterns := regexp.MustCompile("`([\\w*]+)`").FindAllStringSubmatch(string(page), -1)
	onOneNode := Make([]string{"SLURM_JOB_NUM_NODES=1", "SLURM_TASKS_PER_NODE=2", ScriptVariable + "=1"}, Target{})
	inPod := Make(nil, Target{
		Pod: true, Launcher: &Launcher{Unbound: true}, Fabric: "rdma", MPILibrary: "libmpi.so", Uncorrected: true,
	})
	for name := range parse(slices.Concat(onOneNode, inPod)) {
		if !slices.ContainsFunc(patterns, func(m []string) bool {
			ok, err := path.Match(m[1], name)
			return ok && err == nil
		}) {
			t.Errorf("docs/changes.md does not list %s", name)
		}
	}
}
