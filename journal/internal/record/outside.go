package record

import (
	"cmp"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// OutsideChange is what a program is about to do to a name outside of the covered directories.
type OutsideChange string

// OutsideAttributes is a change of mode or times, which only scratch files get back.
const OutsideAttributes = OutsideChange(outside.OpScratch)

// NoteOutside logs a change for which another method has returned ErrOutside. name is absolute, and
// has no links.
func (j *Recorder) NoteOutside(name string, c OutsideChange) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	j.LogChange(name, outside.Change{Op: outside.Op(c)})
}

// outside is record for a call whose names have no journal.
func (p *preparation) outside() error {
	s, to := p.from, p.to
	if p.coveredOnly && !s.uncovered && (to == nil || !to.uncovered) && (p.in.Op != call.Rename || !isLog(p.j, s.Path())) {
		if p.in.Follow && p.in.Name.Path != "" { // it may lead to a covered file
			return errors.Join(p.lookAt(s, false), ErrOutside)
		}
		return ErrOutside
	}
	if err := p.lookAt(s, false); err != nil {
		return err
	}
	if to != nil {
		if err := p.lookAt(to, false); err != nil {
			return err
		}
	}
	switch failure := p.mustFail(); {
	case p.reuseLeftover(s):
		return nil
	case failure != nil && !s.uncovered, errors.Is(failure, ErrOutside), p.opensOnly(), failure == nil && p.isForbidden():
		return ErrOutside
	case s.uncovered && (failure == nil || vfs.IsRemote(s.Dir)): // a cache may be wrong
		return &uncoveredError{s.Dir.Path}
	case failure != nil:
		return failure
	case to != nil && to.uncovered:
		return &uncoveredError{to.Dir.Path}
	case p.in.Op == call.Rename && p.in.Flags != unix.RENAME_EXCHANGE && isLog(p.j, s.Path()):
		return p.moveLog()
	}
	p.eachChange(func(s *spot, ev outside.Change) {
		before := p.j.outside.ScratchClass(s.Path()) // a removal ends the record of the name
		if p.j.LogChange(s.Path(), ev) && (s.File.ID == vfs.Nothing || s.File.Is(unix.S_IFREG)) && cmp.Or(before, p.j.outside.ScratchClass(s.Path())) == scratchdir.Other {
			p.res.Outside = append(p.res.Outside, s.Path())
		}
	})
	return nil
}

// isForbidden reports whether the call fails for lack of rights, as when Python tries to cache a system module.
func (p *preparation) isForbidden() bool {
	s := cmp.Or(p.to, p.from)
	name := vfs.PathIn(s.Dir.FD, s.Name)
	switch {
	case p.in.Op == call.Permissions, p.in.Op == call.Times, p.in.Name.Path == "":
		return false
	case p.in.Op.OnNames(), s.File.ID == vfs.Nothing:
		name = vfs.PathIn(s.Dir.FD, "")
	}
	err := unix.Faccessat(unix.AT_FDCWD, name, unix.W_OK, unix.AT_EACCESS)
	return errors.Is(err, unix.EROFS) || (errors.Is(err, unix.EACCES) || errors.Is(err, unix.EPERM)) && p.in.Caller.Trusts()
}

// eachChange tells what the call does to each of its names, in the terms of the log.
func (p *preparation) eachChange(do func(*spot, outside.Change)) {
	s, op := p.from, outside.OpScratch
	switch {
	case p.to != nil:
		if p.in.Op == call.Rename && p.j.outside.Scratch != nil && s.File.Is(unix.S_IFDIR) && !p.j.Stores.Concerns(p.to.Path()) {
			p.j.outside.Scratch.Rename(s.Path(), p.to.Path(), p.j.Stores.Concerns)
		}
		if p.in.Op == call.Rename {
			do(s, outside.Change{Op: outside.OpMove})
		} else if p.j.outside.ScratchClass(s.Path()) == scratchdir.Stored { // the job may change it under its new name
			do(s, outside.Change{Op: outside.OpScratch})
		}
		s, op = p.to, outside.OpReplace
	case p.in.Op == call.Open:
		op = outside.OpOpen
	case p.in.Op == call.Make && p.in.Flags != unix.S_IFSOCK && p.in.Flags != unix.S_IFREG:
		op = outside.OpMade
	case p.in.Op == call.Unlink:
		op = outside.OpRemove
	case p.in.Op == call.Make, p.in.Op == call.Overwrite && p.in.From == 0 && p.in.Name.Path != "":
		op = outside.OpReplace
	case p.in.Op == call.Overwrite && (p.in.Name.Path != "" || p.in.From < s.File.Stamp().Size):
		op = outside.OpBlind
	}
	if s.Name != "" {
		do(s, outside.Change{Op: op, Flags: p.in.Flags})
	}
}

// trackScratch records the names that images hold, although a journal covers them, too: it stays on its node.
func (p *preparation) trackScratch() {
	if !p.from.followed && p.from.v != nil && (p.to == nil || !p.to.followed && p.to.v != nil) {
		return
	}
	p.eachChange(func(s *spot, ev outside.Change) {
		name := s.asCalled().Path()
		if s.v != nil && !s.followed || job.Exempt(name, p.j.Config.Exempt) {
			return
		}
		if p.j.outside.TrackName(name, ev); s.followed && p.j.outside.Scratch != nil && p.j.outside.Scratch.Has(name) && p.j.outside.Scratch.Temporary(name) {
			p.j.trees.journaled.Store(name, true)
		}
		if ev.Op == outside.OpRemove && p.j.outside.Scratch != nil {
			p.j.outside.Scratch.Remove(name)
		}
	})
}

// LogChange logs a change, and reports whether its path is one of LogsOutside. The caller holds j.mu.
func (j *Recorder) LogChange(name string, ev outside.Change) (logged bool) {
	opens := ev.Op == outside.OpOpen
	if len(j.Volumes) == 0 || opens && call.Exclusive(ev.Flags) && !outside.MakeWay(j.Stores[0], name) {
		return false
	}
	if ev.Op != outside.OpScratch && (!opens || ev.Flags&unix.O_ACCMODE != unix.O_RDONLY) {
		noteHeldLog(j, name)
	}
	if !outside.Includes(j.Stores, name) {
		return false
	}
	j.outside.TrackName(name, ev)
	v := j.Volumes[0]
	entry, logged := j.outside.Describe(j.Stores, name, ev)
	if logged {
		v.logOutsideName(name, entry.Op)
	}
	if entry.Op != "" {
		v.InEpoch(func(e *Epoch) { e.outside.Add(name, entry) })
	}
	if ev.Op == outside.OpRemove && j.outside.Scratch != nil {
		j.outside.Scratch.Remove(name)
	}
	return logged
}

// NoteInContainer logs a change that no rollback can undo, as the file has a path only inside a container. The
// first one of each epoch is named.
func (j *Recorder) NoteInContainer(name string) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if len(j.Volumes) == 0 || aside.Disposable(name) || job.Exempt(name, j.Config.Exempt) {
		return
	}
	j.Volumes[0].InEpoch(func(e *Epoch) { e.outside.AddContained(name) })
}

// LogsOutside reports whether changes at a path are logged, unless Config.Follow covers it: it is not below Config.Dirs,
// exempt, or a cache.
func (j *Recorder) LogsOutside(name string) bool { return outside.IsLogged(j.Stores, name) }

// holdOutside logs a file that the job can write at an epoch, unless the journal takes care of it. s is its spot, if it
// has one. A late file is left to the engine, like one in a mount below a covered directory.
func (j *Recorder) holdOutside(w Writer, s *spot, late bool) {
	name := w.path()
	noteHeldLog(j, name)
	covered := s != nil && s.v != nil
	late = late || !covered && j.Stores.Concerns(name) && !w.Map && j.Stores.InOtherMount(name) // w.File may be in another mount namespace
	logged := j.LogsOutside(name)
	if logged {
		j.outside.TrackHeld(name)
	}
	if !(logged && !covered) && !((covered || j.Stores.Concerns(name)) && (late || w.Imaged)) {
		return
	}
	ev, class := outside.Change{Op: outside.OpHold}, j.outside.ScratchClass(name)
	switch {
	case w.Imaged:
		ev.Op = outside.OpImage
	case w.Map:
		ev.Op = outside.OpView
	case w.Append:
		ev.Flags = unix.O_APPEND
	case w.Update && w.isWriteOnly():
		ev.Flags = unix.O_WRONLY
	case w.Update:
		ev.Flags = unix.O_RDWR
	}
	j.Volumes[0].InEpoch(func(e *Epoch) {
		if late {
			e.outside.HoldLate(name)
		} else {
			e.outside.Hold(name, ev, class)
		}
	})
}

// TrackScratch makes the journal record scratch files in names. Call it before the first process starts.
func (j *Recorder) TrackScratch(names *scratchdir.Names) { j.outside.Scratch = names }

// TakeOutside follows Begin. It returns files outside of the covered directories that this node's processes have
// written since the last call, with true for those that they still have open or mapped.
func (j *Recorder) TakeOutside() map[string]bool { return j.outside.TakeNames() }
