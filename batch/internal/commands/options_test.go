package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/config"
)

// The variables of lam srun and lam batch are derived from their flags, so no search of the source finds them.
func TestBatchFlagsHaveKeys(t *testing.T) {
	forOneRun := []string{"lam-name", libraryFlag, "keep-changed", "set-aside-changed", "start-afresh"}
	check := func(f *pflag.Flag) {
		key := strings.ToLower(strings.TrimPrefix(presetKey(f), "LAM_"))
		if want := !f.Hidden && !slices.Contains(forOneRun, f.Name); slices.Contains(config.Keys(), key) != want {
			t.Errorf("--%s: %s in config.Keys: %v, want %v", f.Name, key, !want, want)
		}
	}
	newSrun(new(cmdline.Invocation)).Flags().VisitAll(check)
	newBatch(new(cmdline.Invocation)).Flags().VisitAll(check)
}
