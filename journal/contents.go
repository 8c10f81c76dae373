package journal

import (
	"slices"
)

// copyBudget is how many bytes a node copies in an epoch of files that the job opens for updating. Many are only read,
// as Fortran opens all files that way. Beyond it, each copy counts as if it were large.
const copyBudget = 256 << 20

// costOfCopy is what copying a file at its open counts, for call.Caller.Watches.
func (e *epoch) costOfCopy(f file) int64 {
	const small = 64 << 10
	size := f.stamp().Size
	if a, err := e.store.attributes(f.id); err == nil {
		size = a.size
	}
	if size > small && e.store.copied.Load() > copyBudget {
		return copyBudget
	}
	return size
}

// keepFormer keeps the contents of an open file in the newest epoch that has a record of it. The
// file has lost its last name or was moved outside, and a rollback brings it back.
func (v *volume) keepFormer(s *spot) {
	all, _ := v.store.epochs() // then there is none to play back either
	for _, n := range slices.Backward(all) {
		e, err := v.store.open(n)
		if err != nil {
			continue
		}
		known := e.has(record(inodes, s.file.id))
		if known {
			_ = e.keepContents(&s.dirEntry) // a descriptor does not move
		}
		if e.close(); known {
			return
		}
	}
}
