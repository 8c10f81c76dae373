package launch

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
)

// Pods of one machine share its cores: nobody gets one that another has, and who finds
// too few is not bound at all. The end of a pod gives back what it had.
func TestPodsShareCores(t *testing.T) {
	usable, err := cpus.Usable()
	if err != nil {
		t.Fatal(err)
	}
	threads := job.Binding{To: job.HWThread}
	ranks := make([]job.Rank, len(usable))
	for i := range ranks {
		ranks[i] = job.Rank(i)
	}
	locks := filepath.Join(t.TempDir(), "cores") // jobs of other tests may hold the machine's
	if err := os.WriteFile(locks, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	first, second := homes{lockFile: locks}, homes{lockFile: locks}
	defer func() { _, _ = first.claims.Close(), second.claims.Close() }()
	if why := first.find(threads, ranks); why != "" {
		t.Fatal(why)
	}
	seen := map[int]bool{}
	for r, s := range first.of {
		if len(s) != 1 || seen[s[0]] {
			t.Errorf("rank %d is on %v, and another one, too", r, s)
		}
		seen[s[0]] = true
	}
	if why := second.find(threads, ranks[:1]); !strings.Contains(why, "free cores for 0") || !slices.Equal(second.of[0], usable) {
		t.Errorf("%q, on %v", why, second.of[0])
	}
	if err := first.claims.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 { // also when it looks again, as after a recovery that failed
		if why := second.find(threads, ranks[:1]); why != "" || len(second.of[0]) != 1 {
			t.Errorf("%q, on %v", why, second.of[0])
		}
	}
}
