package journal

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// notedSince reports whether the journals from an epoch on have a file: the job has moved it out, and playback
// takes back its announced writes.
func (l outsideReader) notedSince(from job.Epoch, id fileID) bool {
	return id != "" && l.anyEpochSince(from, func(e *diskEpoch) bool { return e.has(record(inodes, id)) })
}

// savedWhole reports whether the journals from an epoch on have copied a file before it left their directories.
func (l outsideReader) savedWhole(from job.Epoch, id fileID) bool {
	return id != "" && l.anyEpochSince(from, func(e *diskEpoch) bool { return e.has(record(contents, id)) && e.has(record(unlinked, id)) })
}

func (l outsideReader) anyEpochSince(from job.Epoch, match func(*diskEpoch) bool) bool {
	all, _ := l.v.epochs() // else the file is named
	return slices.ContainsFunc(all, func(n job.Epoch) bool {
		e, err := l.v.open(n)
		if err == nil {
			defer e.close()
		}
		return n >= from && err == nil && match(e)
	})
}

// hasRecordOf is notedSince for a path on any volume.
func (l outsideReader) hasRecordOf(from job.Epoch, name string) bool {
	return slices.ContainsFunc(l.all, func(v *diskVolume) bool {
		id, mount, _ := v.at(unix.AT_FDCWD).identify(name) // else it has no mount
		return mount == v.mount && v.covers(name) && newOutsideReader(v, l.all, l.on).notedSince(from, id)
	})
}

// began returns when an epoch was begun, by the file system's clock.
func (l outsideReader) began(n job.Epoch) time.Time {
	f, _ := look(l.v.place.fd, epochName(n)+"/"+whole)
	if f.id == nothing { // then when that was removed
		f, _ = look(l.v.place.fd, epochName(n))
	}
	return time.Unix(0, f.stamp().Mtime)
}
