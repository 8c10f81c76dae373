package snapshot

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
)

// checkRoots finds chroot(2) directories that a restart would not find, and state that cannot be kept
// together with a chroot. The name of a unix socket does not show under which root it was bound. For
// terminals and System V objects, the process itself has to open /dev/tty and /proc.
func (pc *podCapture) checkRoots() error {
	obs := &tree.Obstacles{}
	path := func(name []byte) bool { return len(name) > 0 && name[0] != 0 }
	for _, c := range pc.snap.Procs {
		root, q := c.Image.Root, pc.snap.Tree.Known(c.PID)
		if root == "" {
			continue
		}
		var st unix.Stat_t
		if err := unix.Stat(fmt.Sprintf("/proc/%d/root", c.PID), &st); err != nil {
			return fmt.Errorf("root directory %s: %w", root, err)
		}
		if why := fdkind.Missing(pc.files.Tree(q.PID), root, &st); why != "" {
			obs.Add(q, "root directory %s: %s", root, why)
		}
		for what, has := range map[string]bool{
			"unix sockets with paths": slices.ContainsFunc(pc.snap.Shared.Descriptions, func(d image.Description) bool {
				return d.Unix != nil && (path(d.Unix.Name) || path(d.Unix.Remote))
			}),
			"pseudo-terminals": slices.ContainsFunc(pc.snap.Shared.Descriptions, func(d image.Description) bool { return d.Kind == image.FDPty }),
			"System V objects": pc.snap.Shared.SysV != nil && len(pc.snap.Shared.SysV.Segments)+len(pc.snap.Shared.SysV.Semaphores)+len(pc.snap.Shared.SysV.Queues) > 0,
		} {
			if has {
				obs.Add(q, "a root directory of its own is not supported in a program that has %s", what)
			}
		}
	}
	return obs.Err()
}
