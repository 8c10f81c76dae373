package witness

import (
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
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

// noteScratch records the changes to scratch files that noteOutside does not log: to attributes, and to the paths
// below a directory that is renamed.
func (r *request) noteScratch() {
	switch {
	case r.scratch == nil:
	case len(r.names) == 1 && calls[r.NR].change == journal.Attributes:
		if e, err := r.follow(r.names[0]); err == nil {
			r.files.NoteOutside(path.Join(e.path, e.name), journal.OutsideAttributes)
		}
	case len(r.names) == 2:
		from, err := r.followDir(r.names[0])
		if err != nil || from.kind() != unix.S_IFDIR {
			return
		}
		if to, err := r.followDir(r.names[1]); err == nil && !job.Within(to.path, r.covered) {
			r.scratch.Rename(path.Join(from.path, from.name), path.Join(to.path, to.name), func(name string) bool { return job.Within(name, r.covered) })
		}
	}
}

// noteMovedOut records a name in scratch space that the journal has given to a covered file, by a rename or a link.
func (r *request) noteMovedOut() {
	if r.scratch == nil || len(r.names) != 2 && r.NR != arch.SysLink && r.NR != unix.SYS_LINKAT {
		return
	}
	if to, err := r.followDir(r.names[len(r.names)-1]); err == nil && r.files.LogsOutside(path.Join(to.path, to.name)) {
		name := path.Join(to.path, to.name)
		r.scratch.Rename(name, name, func(string) bool { return true })
	}
}
