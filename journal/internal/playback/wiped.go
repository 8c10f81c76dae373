package playback

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// ImagedSince returns the paths that a restart from an epoch restores, or that the job then creates again.
func ImagedSince(all store.Volumes, on job.OnConflict, from job.Epoch) map[string]bool {
	if !all[0].Found && on == job.ConflictLeave { // a recovery, whose survivors keep their scratch files
		return nil
	}
	return all[0].ReadPaths(from, store.ImagedPrefix)
}

// forgetWiped drops the records of missing files that the image restores.
func (s *survey) forgetWiped() {
	if len(s.imaged) == 0 {
		return
	}
	wiped := s.missing()
	for _, l := range s.layers {
		for dir, in := range l.index.Names {
			for name, id := range in {
				if s.imaged[wiped[id]] && vfs.Absent(unix.Lstat(wiped[id], &unix.Stat_t{})) {
					l.forget(dir, name)
				}
			}
		}
	}
}
