package pause

import (
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
)

// Lock is a file lock that a frozen process holds.
type Lock struct {
	Path string
	held procfs.Lock
}

func locksOf(files []*fdkind.Descriptor) (locks []Lock) {
	for _, o := range files {
		for _, l := range o.Locks {
			if l.Kind != procfs.LockLease {
				locks = append(locks, Lock{o.Link, l})
			}
		}
	}
	return locks
}

// Awaited returns the paths of the locks for which a process of this machine waits. A frozen process does
// not: its call is interrupted.
//
// Expected errors: those of reading /proc/locks.
func Awaited(locks []Lock) (paths []string, err error) {
	if len(locks) == 0 {
		return nil, nil
	}
	all, err := procfs.Locks()
	for _, w := range slices.DeleteFunc(all, func(l procfs.Lock) bool { return !l.Blocked }) {
		for _, l := range locks {
			sameFamily := (w.Kind == procfs.LockFlock) == (l.held.Kind == procfs.LockFlock)
			if w.Ino == l.held.Ino && sameFamily && w.Overlaps(&l.held) && !slices.Contains(paths, l.Path) {
				paths = append(paths, l.Path)
			}
		}
	}
	return paths, err
}
