package journal

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/call"
)

// A resumed job repeats its mkdir, symlink and mkfifo. If the name is still there, it fails with EEXIST or takes
// the next free name. So a rollback removes such names, and where a directory has to stay, the repeated
// mkdir succeeds.

// reuseLeftover lets a mkdir succeed, for one caller, where a rollback has left a directory of the job.
func (p *preparation) reuseLeftover(s *spot) bool {
	if p.in.Op == call.Make && p.in.Flags == unix.S_IFDIR && s.file.is(unix.S_IFDIR) && p.j.takeLeftover(s.file.id, p.in.Caller.Commit) {
		p.res.Answered = true
	}
	return p.res.Answered
}

// takeLeftover uses the mark of a directory up, if it has one and commit agrees. The caller holds j.mu.
func (j *Journal) takeLeftover(id fileID, commit func() bool) bool {
	mark := leftover + string(id)
	return slices.ContainsFunc(j.volumes, func(v *volume) bool {
		if !v.mayHaveLeftovers() {
			return false
		}
		if f, err := v.store.lookFresh(v.store.place.fd, mark); err != nil || f.id == nothing || !commit() {
			return false
		}
		e := v.current()
		if e == nil {
			return unix.Unlinkat(v.store.place.fd, mark, 0) == nil
		}
		defer e.close()
		return unix.Renameat(v.store.place.fd, mark, e.store.dir.fd, mark) == nil
	})
}

// mayHaveLeftovers reports whether there has been a playback.
func (v *volume) mayHaveLeftovers() bool {
	v.late.mu.Lock()
	defer v.late.mu.Unlock()
	return len(v.late.did.claims) > 0 || v.store.alone // lam proc plays back in another process
}
