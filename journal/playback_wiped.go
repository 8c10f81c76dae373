package journal

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// imagedSince returns the paths that a restart from an epoch restores, or that the job then creates again.
func imagedSince(all diskVolumes, on job.OnConflict, from job.Epoch) map[string]bool {
	if !all[0].found && on == job.ConflictLeave { // a recovery, whose survivors keep their scratch files
		return nil
	}
	return all[0].readPaths(from, imagedPrefix)
}

// forgetWiped drops the records of missing files that the image restores.
func (s *survey) forgetWiped() {
	if len(s.imaged) == 0 {
		return
	}
	wiped := s.missing()
	for _, l := range s.layers {
		for dir, in := range l.index.names {
			for name, id := range in {
				if s.imaged[wiped[id]] && absent(unix.Lstat(wiped[id], &unix.Stat_t{})) {
					l.forget(dir, name)
				}
			}
		}
	}
}
