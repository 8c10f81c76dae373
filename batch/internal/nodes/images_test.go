package nodes

import (
	"math"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
)

func TestWhereImagesGo(t *testing.T) {
	const gb = 1 << 30
	for name, c := range map[string]struct {
		change func(*storage)
		direct bool
	}{
		"a spare and a large disk":     {func(*storage) {}, false},
		"no spare":                     {func(s *storage) { s.often = false }, true},
		"no spare, and no hard links":  {func(s *storage) { s.often, s.links = false, false }, false},
		"no spare, and a small quota":  {func(s *storage) { s.often, s.shared = false, 1500*gb }, false},
		"which has a checkpoint":       {func(s *storage) { s.often, s.shared, s.resumes = false, 1500*gb, true }, true},
		"a small disk":                 {func(s *storage) { s.local = 300 * gb }, true},
		"and no hard links":            {func(s *storage) { s.local, s.links = 300*gb, false }, true},
		"and an even smaller quota":    {func(s *storage) { s.local, s.shared = 300*gb, 50*gb }, false},
		"memory":                       {func(s *storage) { s.kind, s.shared = filesys.Tmpfs, gb }, true},
		"a file server":                {func(s *storage) { s.kind, s.local = filesys.NFS, math.MaxInt64 }, true},
		"a file server with more room": {func(s *storage) { s.kind, s.shared = filesys.NFS, 50*gb }, false},
	} {
		s := storage{memory: 100 * gb, nodes: 10, local: 1000 * gb, kind: unix.EXT4_SUPER_MAGIC, shared: math.MaxInt64, links: true, often: true}
		if c.change(&s); s.direct() != c.direct {
			t.Errorf("%s: straight to the job's directory: %v", name, !c.direct)
		}
	}
}
