package journal

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A resumed job repeats its mkdir, symlink and mkfifo. If the name is still there, it fails with EEXIST or takes
// the next free name. So a rollback removes such names, and where a directory has to stay, the repeated
// mkdir succeeds.

// reuseLeftover lets a mkdir succeed, for one caller, where a rollback has left a directory of the job.
func (p *preparation) reuseLeftover(s *spot) bool {
	if p.in.Op == call.Make && p.in.Flags == unix.S_IFDIR && s.File.Is(unix.S_IFDIR) && p.j.takeLeftover(s.File.ID, p.in.Caller.Commit) {
		p.res.Answered = true
	}
	return p.res.Answered
}

// takeLeftover uses the mark of a directory up, if it has one and commit agrees. The caller holds j.mu.
func (j *Journal) takeLeftover(id vfs.ID, commit func() bool) bool {
	mark := store.LeftoverPrefix + string(id)
	return slices.ContainsFunc(j.volumes, func(v *volume) bool {
		if !v.mayHaveLeftovers() {
			return false
		}
		if f, err := v.store.LookFresh(v.store.Place.FD, mark); err != nil || f.ID == vfs.Nothing || !commit() {
			return false
		}
		e := v.current()
		if e == nil {
			return unix.Unlinkat(v.store.Place.FD, mark, 0) == nil
		}
		defer e.close()
		return unix.Renameat(v.store.Place.FD, mark, e.store.Dir.FD, mark) == nil
	})
}

// mayHaveLeftovers reports whether there has been a playback.
func (v *volume) mayHaveLeftovers() bool {
	v.late.mu.Lock()
	defer v.late.mu.Unlock()
	return len(v.late.did.claims) > 0 || v.store.Alone // lam proc plays back in another process
}
