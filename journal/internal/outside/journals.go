package outside

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// notedSince reports whether the journals from an epoch on have a file: the job has moved it out, and playback
// takes back its announced writes.
func (l Logs) notedSince(from job.Epoch, id vfs.ID) bool {
	return id != "" && l.anyEpochSince(from, func(e *store.Epoch) bool { return e.Has(store.Record(store.Inodes, id)) })
}

// savedWhole reports whether the journals from an epoch on have copied a file before it left their directories.
func (l Logs) savedWhole(from job.Epoch, id vfs.ID) bool {
	return id != "" && l.anyEpochSince(from, func(e *store.Epoch) bool {
		return e.Has(store.Record(store.Contents, id)) && e.Has(store.Record(store.Unlinked, id))
	})
}

func (l Logs) anyEpochSince(from job.Epoch, match func(*store.Epoch) bool) bool {
	all, _ := l.v.Epochs() // else the file is named
	return slices.ContainsFunc(all, func(n job.Epoch) bool {
		e, err := l.v.Open(n)
		if err == nil {
			defer e.Close()
		}
		return n >= from && err == nil && match(e)
	})
}

// hasRecordOf is notedSince for a path on any volume.
func (l Logs) hasRecordOf(from job.Epoch, name string) bool {
	return slices.ContainsFunc(l.all, func(v *store.Volume) bool {
		id, mount, _ := v.At(unix.AT_FDCWD).Identify(name) // else it has no mount
		return mount == v.Mount && v.Covers(name) && LogsOf(v, l.all, l.on).notedSince(from, id)
	})
}

// began returns when an epoch was begun, by the file system's clock.
func (l Logs) began(n job.Epoch) time.Time {
	f, _ := vfs.Look(l.v.Place.FD, store.EpochName(n)+"/"+store.Whole)
	if f.ID == vfs.Nothing { // then when that was removed
		f, _ = vfs.Look(l.v.Place.FD, store.EpochName(n))
	}
	return time.Unix(0, f.Stamp().Mtime)
}
