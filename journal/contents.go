package journal

import (
	"slices"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// copyBudget is how many bytes a node copies in an epoch of files that the job opens for updating. Many are only read,
// as Fortran opens all files that way. Beyond it, each copy counts as if it were large.
const copyBudget = 256 << 20

// costOfCopy is what copying a file at its open counts, for call.Caller.Watches.
func (e *epoch) costOfCopy(f vfs.File) int64 {
	const small = 64 << 10
	size := f.Stamp().Size
	if a, err := e.store.Attributes(f.ID); err == nil {
		size = a.Size
	}
	if size > small && e.store.Copied.Load() > copyBudget {
		return copyBudget
	}
	return size
}

// keepFormer keeps the contents of an open file in the newest epoch that has a record of it. The
// file has lost its last name or was moved outside, and a rollback brings it back.
func (v *volume) keepFormer(s *spot) {
	all, _ := v.store.Epochs() // then there is none to play back either
	for _, n := range slices.Backward(all) {
		e, err := v.store.Open(n)
		if err != nil {
			continue
		}
		known := e.Has(store.Record(store.Inodes, s.File.ID))
		if known {
			_ = e.KeepContents(&s.Entry) // a descriptor does not move
		}
		if e.Close(); known {
			return
		}
	}
}
