package journal

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
)

// estimateOutside finds the demand of the files outside, and of the mapped files that the image restores. Their copies
// go to the journal's disk, where they free nothing.
func (l outsideReader) estimateOutside(files []*outsideFile, to job.Epoch) *demand {
	d := &demand{}
	for _, f := range files {
		name, do, bytes := string(f.now.Path), planner.Decide(f.facts(), l.on), int64(0)
		switch {
		case f.scratch == scratchdir.Stored, aside.Disposable(name):
		case f.imaged && !l.savedWhole(to, f.now.File.ID):
			bytes = f.now.File.Size
		case !f.forEngine() && do.Action == planner.RollBack && do.Writer != aside.Job:
			bytes = f.now.File.Size - f.base.File.Size
		}
		if bytes <= 0 || l.v.asideStore().Exceeds(bytes) {
			continue
		}
		found, _ := look(unix.AT_FDCWD, name) // else it takes nothing
		if bytes = min(bytes, found.takes()); f.now.File == f.first {
			d.mapped, d.items = d.mapped+bytes, d.items+1
		} else {
			d.setAside(bytes, 0)
		}
	}
	return d
}

// estimate returns the room that a rollback to an epoch needs for the logged files.
func (l outsideReader) estimate(to job.Epoch) *demand {
	logs, err := l.readOutside(to)
	if err != nil { // the rollback fails
		return &demand{}
	}
	return l.estimateOutside(logs.files, to)
}
