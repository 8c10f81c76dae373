package policy

import (
	"go/ast"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/config"
)

// TestVariablesAreSettings: each LAM_ variable in the source has a key in configuration files, or a
// reason to have none, and docs/cli.md lists all keys.
func TestVariablesAreSettings(t *testing.T) {
	ex := except(map[string]string{
		"LAM_AGENT_TICKET":    "set for the agents of a boot",
		"LAM_BATCH_JOB":       "names one job",
		"LAM_PBS_AFTER":       "set for a successor job",
		"LAM_PBS_CHAIN":       "set for a successor job",
		"LAM_BIN":             "for tests and benchmarks",
		"LAM_FABRIC_ADDRESS":  "kept from the ranks",
		"LAM_FABRIC_POD":      "set for the ranks",
		"LAM_FABRIC_MPI":      "set for the ranks",
		"LAM_FABRIC_CHECKED":  "set for the ranks",
		"LAM_FABRIC_LOAD":     "set for the ranks",
		"LAM_FABRIC_PROVIDER": "set for the ranks",
		"LAM_FABRIC_LIBRARY":  "a variable of the ranks, like the other settings of their library",
		"LAM_FABRIC_UCX":      "set for the ranks",
		"LAM_HOSTFILE":        "set for the ranks",
		"LAM_NODE":            "set for a health check",
		"LAM_SCRIPT":          "set for a protected script",
		"LAM_SCRIPT_CHANGES":  "set for a protected script",
		"LAM_SCRIPT_DIR":      "set for a protected script",
		"LAM_SCRIPT_JOB":      "set for a protected script",
		"LAM_SCRIPT_PID":      "set for a protected script",
		"LAM_KERNEL_WITHOUT":  "for tests",
		"LAM_PID_SEED":        "for tests",
		"LAM_STEP_DIR":        "set for the srun stand-in",
		"LAM_STEP_ID":         "set for the srun stand-in",
		"LAM_SRUN":            "set for the program of lam srun",
		"LAM_SRUN_RANKS":      "set for the step of lam srun",
		"LAM_COUNTED_TASKS":   "set by lam sbatch for its job",
		"LAM_STEP_SITE":       "set for the srun stand-in",
		"LAM_OLD_PROGRAMS":    "earlier releases, which read the same files, would refuse the key",
		"LAM_BATCH_INDEX":     "likewise",
		"LAM_SBATCH":          "set for a wrapper of sbatch",
		"LAM_LOG_LEVEL":       "for debugging",
	})
	defer ex.check(t)
	variable := regexp.MustCompile(`^"(LAM_([A-Z0-9_]*[A-Z0-9]))"$`)
	for _, f := range source(t) {
		if f.test {
			continue
		}
		for n := range ast.Preorder(f.ast) {
			e, _ := n.(ast.Expr)
			m := variable.FindStringSubmatch(literal(e))
			if m != nil && !strings.HasPrefix(m[2], "TEST_") && !slices.Contains(config.Keys(), strings.ToLower(m[2])) && !ex.has(m[1]) {
				t.Errorf("%s: %s has no key in config.Keys", f.at(n.Pos()), m[1])
			}
		}
	}
	page, err := os.ReadFile("../../docs/cli.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range config.Keys() {
		if !strings.Contains(string(page), "`"+key+"`") {
			t.Errorf("docs/cli.md does not list the key %s", key)
		}
	}
}
