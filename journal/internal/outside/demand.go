package outside

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// estimateFiles finds the demand of the files outside, and of the mapped files that the image restores. Their copies
// go to the journal's disk, where they free nothing.
func (l Logs) estimateFiles(files []*loggedFile, to job.Epoch) *store.Demand {
	d := &store.Demand{}
	for _, f := range files {
		name, do, bytes := string(f.now.Path), planner.Decide(f.facts(), l.on), int64(0)
		switch {
		case f.scratch == scratchdir.Stored, aside.Disposable(name):
		case f.imaged && !l.savedWhole(to, f.now.File.ID):
			bytes = f.now.File.Size
		case !f.forEngine() && do.Action == planner.RollBack && do.Writer != aside.Job:
			bytes = f.now.File.Size - f.base.File.Size
		}
		if bytes <= 0 || l.v.AsideStore().Exceeds(bytes) {
			continue
		}
		found, _ := vfs.Look(unix.AT_FDCWD, name) // else it takes nothing
		if bytes = min(bytes, found.Takes()); f.now.File == f.first {
			d.Mapped, d.Items = d.Mapped+bytes, d.Items+1
		} else {
			d.SetAside(bytes, 0)
		}
	}
	return d
}

// Estimate returns the room that a rollback to an epoch needs for the logged files.
func (l Logs) Estimate(to job.Epoch) *store.Demand {
	logs, err := l.read(to)
	if err != nil { // the rollback fails
		return &store.Demand{}
	}
	return l.estimateFiles(logs.files, to)
}
