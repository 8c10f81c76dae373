package record

import (
	"slices"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// CopyBudget is how many bytes a node copies in an epoch of files that the job opens for updating. Many are only read,
// as Fortran opens all files that way. Beyond it, each copy counts as if it were large.
const CopyBudget = 256 << 20

// costOfCopy is what copying a file at its open counts, for call.Caller.Watches.
func (e *Epoch) costOfCopy(f vfs.File) int64 {
	const small = 64 << 10
	size := f.Stamp().Size
	if a, err := e.Store.Attributes(f.ID); err == nil {
		size = a.Size
	}
	if size > small && e.Store.Copied.Load() > CopyBudget {
		return CopyBudget
	}
	return size
}

// keepFormer keeps the contents of an open file in the newest epoch that has a record of it. The
// file has lost its last name or was moved outside, and a rollback brings it back.
func (v *Volume) keepFormer(s *spot) {
	all, _ := v.Store.Epochs() // then there is none to play back either
	for _, n := range slices.Backward(all) {
		e, err := v.Store.Open(n)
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
