package record

import (
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A resumed job repeats its mkdir, symlink and mkfifo. If the name is still there, it fails with EEXIST or takes
// the next free name. So a rollback removes such names, and where a directory or a lock file has to stay, its repeated
// creation succeeds.

// reuseLeftover lets a creation succeed, for one caller, where a rollback has left the job's directory or lock file. It
// reports whether the call is answered.
func (p *preparation) reuseLeftover(s *spot) bool {
	switch in := &p.in; {
	case in.Op == call.Make && in.Flags == unix.S_IFDIR && s.File.Is(unix.S_IFDIR):
		if p.res.Answered = p.j.TakeLeftover(s.File.ID, in.Caller.Commit); !p.res.Answered {
			p.j.uses.Mark(p.j.Stores[0], store.Needed, s.File.ID)
		}
	case in.Op == call.Open && in.Flags&unix.O_CREAT != 0 && s.File.Is(unix.S_IFREG) && s.File.Stat.Size == 0:
		exclusive := call.Exclusive(in.Flags)
		if p.j.TakeLeftover(s.File.ID, func() bool { return !exclusive || in.Caller.Commit() }) && exclusive {
			in.Flags, p.res.Reopens = in.Flags&^unix.O_EXCL, true
		}
	}
	return p.res.Answered
}

// TakeLeftover uses the mark of a file up, if it has one and commit agrees. The caller holds j.mu.
func (j *Recorder) TakeLeftover(id vfs.ID, commit func() bool) bool {
	mark := store.LeftoverPrefix + string(id)
	return slices.ContainsFunc(j.Volumes, func(v *Volume) bool {
		if !v.mayHaveLeftovers() {
			return false
		}
		if f, err := v.Store.LookFresh(v.Store.Place.FD, mark); err != nil || f.ID == vfs.Nothing || !commit() {
			return false
		}
		e := v.current()
		if e == nil {
			return unix.Unlinkat(v.Store.Place.FD, mark, 0) == nil
		}
		defer e.close()
		return unix.Renameat(v.Store.Place.FD, mark, e.Store.Dir.FD, mark) == nil
	})
}

// mayHaveLeftovers reports whether there has been a playback.
func (v *Volume) mayHaveLeftovers() bool {
	v.Late.mu.Lock()
	played := len(v.Late.did.claims) > 0
	v.Late.mu.Unlock()
	return played || v.Store.Alone || v.inherits() // lam proc plays back in another process
}

// ListLeftovers returns the names of the marks in a place.
func ListLeftovers(dir int, place string) []string {
	names, _ := vfs.List(dir, place) // most places do not exist
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, store.LeftoverPrefix) })
}
