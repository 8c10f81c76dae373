package playback

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// otherUsers knows which of the job's new directories and lock files somebody else depends on. A process that works in a
// removed directory can create nothing there, and a removed lock file excludes nobody.
type otherUsers struct {
	exist  func() bool            // other jobs have journals of the same directories
	needed func() map[vfs.ID]bool // by the journals of other jobs
	ended  bool                   // no process of the job exists, so every lock is somebody else's
}

func (r Rollback) findOtherUsers() otherUsers {
	return otherUsers{
		exist: sync.OnceValue(func() bool { return len(r.v.Neighbours.Journals()) > 0 }),
		needed: sync.OnceValue(func() map[vfs.ID]bool {
			needed := map[vfs.ID]bool{}
			if r.v.Neighbours.AddNeeded(needed); len(r.all) > 0 && r.all[0] != r.v {
				r.all[0].Neighbours.AddNeeded(needed)
			}
			return needed
		}),
		ended: r.on != job.ConflictLeave || r.v.IsUnattended() && r.v.Found,
	}
}

// findEmptyFilesOfOthers adds to s.makers the empty files that other jobs have made under this job's names, as their locks.
func findEmptyFilesOfOthers(s *survey) {
	theirs := sync.OnceValue(s.v.Neighbours.Accessed)
	for id, f := range s.present {
		if f.Stat.Size > 0 {
			continue
		}
		if h := s.history(id); !h.old && !h.written && theirs()[id] {
			s.makers[id] = aside.Other
		}
	}
}

// nameTakenLock reports a name that the job had at the epoch and has removed since, if another job may have made it again.
func (pl *plan) nameTakenLock(name string, now vfs.ID) {
	if pl.makers[now] == aside.Other && pl.users.exist() {
		pl.notes = append(pl.notes, job.Notef(job.NoteLock,
			"somebody else made %s after the job had removed it; if it is a lock, both have now held it: check that they have not done the same work", name))
	}
}

// use reports whether others use a directory, or use an empty file as a lock. An empty file that nobody locks may mark
// work as done, and goes with that work.
func (u otherUsers) use(name string, f vfs.File) bool {
	if f.Is(unix.S_IFREG) && f.Stat.Size == 0 {
		return u.needed()[f.ID] || u.ended && isLocked(name)
	}
	return f.Is(unix.S_IFDIR) && u.needed()[f.ID]
}

// isLocked reports whether a process holds an fcntl(2) lock or an exclusive flock(2) on a file.
func isLocked(name string) bool {
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }() // read only
	holder := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &holder) == nil && holder.Type != unix.F_UNLCK {
		return true
	}
	return errors.Is(unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// nameWithdrawn names the new files that a playback removes while other jobs run in the same directories, or where it has
// met what others have written. Nothing shows whether those use the files.
func (pl *plan) nameWithdrawn(s *survey, conflicts []conflict) {
	const most = 5
	var names []string
	for id, f := range s.present {
		if f.Stat.Size > 0 && pl.writers[id] != aside.Other && s.v.Covers(f.path) && !s.v.IsCache(f.path) && !s.history(id).old {
			names = append(names, f.path)
		}
	}
	if len(names) == 0 || !slices.ContainsFunc(conflicts, func(c conflict) bool { return c.written && c.What != planner.WasRemoved }) && !s.users.exist() {
		return
	}
	if slices.Sort(names); len(names) > most {
		names = append(names[:most], "and more")
	}
	pl.notes = append(pl.notes, job.Notef(job.NoteInfo,
		"others work in this job's directory; if they use these new files, they miss them until this job has written them again: %s", strings.Join(names, ", ")))
}
