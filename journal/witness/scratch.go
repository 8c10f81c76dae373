package witness

import (
	"maps"
	"os"
	"slices"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/journal"
)

// scratchOrder carries out the op Scratch.
func (w *Witness) scratchOrder(o Order) scratchdir.Paths {
	switch {
	case w.scratch == nil:
	case len(o.Scratch) > 0:
		w.scratch.Reset(o.Scratch.Decode())
		for _, open := range writing("/proc", func(int) bool { return true }) { // the epoch's log knows them on another node
			if name, err := os.Readlink(open.File); err == nil {
				w.files.NoteOutside(name, journal.OutsideAttributes)
			}
		}
	default:
		return scratchdir.Encode(w.scratch.List())
	}
	return nil
}

// omitScratch removes from the answer to Begin what the image takes care of.
func (w *Witness) omitScratch(a *Answer) {
	if w.scratch == nil {
		return
	}
	maps.DeleteFunc(a.Written, func(name string, _ bool) bool { return w.scratch.Has(name) })
	a.Outside = slices.DeleteFunc(a.Outside, func(name string) bool { return w.scratch.Class(name) != scratchdir.Other })
}
