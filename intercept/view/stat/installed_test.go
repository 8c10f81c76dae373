package stat

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
)

func TestOnlyUnreplaceablePathsAreRemembered(t *testing.T) {
	var s installed
	s.reset()
	s.dirs["/"], s.dirs["/proc"] = true, true // also for root
	for name, want := range map[string]bool{
		"/site/lib/module.py":       true,
		t.TempDir() + "/link/a.py":  false,
		"/tmp/link/../../site/a.py": false,
		"/proc/self":                false,
		"lib/module.py":             false,
	} {
		l := lookup{name, 0}
		if s.offer(l, &unix.Statx_t{Uid: 1000}); s.has(l) {
			t.Errorf("%s is remembered although it is the user's", name)
		}
		if s.offer(l, &unix.Statx_t{Uid: unmapped.Overflow}); s.has(l) != want || s.has(lookup{name, unix.AT_SYMLINK_NOFOLLOW}) {
			t.Errorf("%s: remembered: %v", name, s.files)
		}
	}
}
