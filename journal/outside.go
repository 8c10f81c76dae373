package journal

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// Files outside of the covered directories have no journal. What the job does to them is logged
// before it happens, so that a rollback can take back what the job appended, and name the rest.

// OutsideChange is what a program is about to do to a name outside of the covered directories.
type OutsideChange string

// The changes.
const (
	OutsideWrite   = OutsideChange(opBlind)   // change the file in ways that are not announced
	OutsideReplace = OutsideChange(opReplace) // empty the file, or put a new one at the name
	OutsideRemove  = OutsideChange(opRemove)  // remove the name
	OutsideMove    = OutsideChange(opMove)    // rename the file

	OutsideAttributes = OutsideChange(opScratch) // change mode or times, which only scratch files get back
)

// NoteOutside logs a change for which another method has returned ErrOutside. name is absolute, and
// has no links.
func (j *Journal) NoteOutside(name string, c OutsideChange) {
	j.noteScratch(name, outsideOp(c), 0)
	if c != OutsideAttributes {
		noteLog(j, name)
	}
	if c != OutsideAttributes && j.LogsOutside(name) {
		j.logOutside(name, outsideEvent{Op: outsideOp(c)})
	}
	if c == OutsideRemove && j.scratch != nil {
		j.scratch.Remove(name)
	}
}

// NoteInContainer logs a change that no rollback can undo, as the file has a path only inside a container. The
// first one of each epoch is named.
func (j *Journal) NoteInContainer(name string) {
	if len(j.volumes) == 0 || aside.Disposable(name) || job.Exempt(name, j.cfg.Exempt) {
		return
	}
	ev := outsideEvent{Op: opContained, Note: job.Notef(job.NoteFile,
		"%s was changed in a container's writable overlay or image after the checkpoint, and is not rolled back: use --bind", name)}
	j.mu.RLock()
	defer j.mu.RUnlock()
	v := j.volumes[0]
	_ = v.apart(func(e *epoch) error { // it reports its own failure
		if e == nil || e.contained {
			return nil
		}
		e.contained = true
		if err := v.withRoom(func() error { return v.appendEvents(outsideLog(e.n), ev) }); err != nil {
			e.warn(handleID([]byte(name)), ev.Note.Text)
		}
		return nil
	})
}

// OpenOutside follows an Open of a regular file that has returned ErrOutside; name is as for NoteOutside.
// With announce, the caller treats the descriptor as one of OpenAnnounced.
//
// Expected errors: ErrOutside, when the program is to make the call itself; those of openat(2).
func (j *Journal) OpenOutside(at At, name string, flags int, mode uint32, announce bool) (int, error) {
	j.noteScratch(name, opOpen, flags)
	if flags&unix.O_ACCMODE != unix.O_RDONLY {
		noteLog(j, name)
	}
	if !j.LogsOutside(name) || flags&(unix.O_ACCMODE|unix.O_TRUNC) == 0 && !exclusive(flags) {
		return -1, ErrOutside
	}
	switch {
	case exclusive(flags):
		j.removeAbandoned(name)
	case flags&unix.O_TRUNC != 0:
		j.logOutside(name, outsideEvent{Op: opReplace})
	default:
		j.logOutside(name, outsideEvent{Op: opOpen, Flags: flags, Blind: !announce})
	}
	if !announce && !exclusive(flags) {
		return -1, ErrOutside
	}
	fd, err := openFile(at.Dir, at.Name, flags, mode)
	if err == nil && exclusive(flags) { // only now is it known whose file it is
		j.logOutside(name, outsideEvent{Op: opCreated, Flags: flags})
	}
	if err == nil && flags&unix.O_APPEND != 0 {
		j.volumes[0].meetAppenders(name)
	}
	return fd, err
}

// LogsOutside reports whether changes at a path are logged: it is not covered, exempt, or a cache.
func (j *Journal) LogsOutside(name string) bool {
	return len(j.volumes) > 0 && path.IsAbs(name) && (!j.concerns(name) || j.inOtherMount(path.Dir(name))) && !strings.HasSuffix(name, " (deleted)") &&
		!isSilly(path.Base(name)) && !aside.Disposable(name) && !job.Exempt(name, j.cfg.Exempt)
}

// writeOutside logs an announced change, if its file is outside. v is the volume of its mount, or nil.
func (j *Journal) writeOutside(name string, v *volume, op outsideOp, at, n int64) {
	switch {
	case n == ToEnd:
		op, n = opCut, 0
	case op == opWrite && n == 0 && at != 0:
		return
	}
	if (v == nil || !v.covers(name)) && j.LogsOutside(name) {
		j.logOutside(name, outsideEvent{Op: op, At: at, N: n})
	}
}

// outsideTally is what this node has logged of a path since the epoch. It bounds the log.
type outsideTally struct {
	events int
	size   int64              // at the first event
	filled int64              // how much was written without a gap from the start, since the last open
	once   map[outsideOp]bool // logged after the bound was reached

	appended bool // first opened to append, and keepFormer has not had it since
}

// beyond returns what stands for an event once too many were logged.
func (t *outsideTally) beyond(ev outsideEvent) outsideEvent {
	switch {
	case ev.Op != opWrite && ev.Op != opCut:
		return ev
	case ev.At < t.size:
		return outsideEvent{Op: ev.Op, N: 1}
	}
	return outsideEvent{Op: opUncounted}
}

// follow tracks whether a file is rewritten whole.
func (t *outsideTally) follow(ev *outsideEvent) {
	switch {
	case ev.Op == opOpen:
		t.filled = 0
	case ev.Op == opWrite && ev.At <= t.filled:
		t.filled = max(t.filled, ev.At+ev.N)
	case ev.Op == opCut && ev.At <= t.filled:
		ev.Op = opRewrite
	}
}

func (j *Journal) logOutside(name string, ev outsideEvent) {
	v := j.volumes[0]
	if j.scratch == nil || !j.scratch.Has(name) {
		j.outsideNames.note(name, &ev)
	}
	v.logOutsideName(name, &ev)
	if v.hasLogged(name, &ev) {
		return
	}
	ev.Scratch = j.scratchClass(name)
	ev = ev.about(name) // without a lock: that file system may hang
	v.keepFormer(&ev)
	j.mu.RLock()
	defer j.mu.RUnlock()
	v.addOutside(ev)
}

// about completes an event with the present state of its file.
func (ev *outsideEvent) about(name string) outsideEvent {
	full := examineOutside(name)
	full.Op, full.Flags, full.Blind, full.At, full.N = ev.Op, ev.Flags, ev.Blind, ev.At, ev.N
	if full.Scratch = ev.Scratch; ev.Op == opMove {
		st, err := os.Lstat(name)
		full.IsDir = err == nil && st.IsDir()
	}
	if ev.Op == opView || ev.Op == opOpen && ev.Flags&unix.O_APPEND == 0 {
		full.Sum = full.checksum()
	}
	return full
}

// hasLogged reports, like isKept without a request to a server, whether an event would add nothing.
func (v *volume) hasLogged(name string, ev *outsideEvent) bool {
	v.j.mu.RLock()
	defer v.j.mu.RUnlock()
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.isCurrent() {
		return false
	}
	if v.e == nil {
		return true
	}
	t := v.e.outside[name]
	if t == nil {
		return false
	}
	t.follow(ev)
	return t.once[t.beyond(*ev).Op]
}

// addOutside adds an event to the log of the newest epoch. The caller holds Journal.mu.
func (v *volume) addOutside(ev outsideEvent) {
	name, most := string(ev.Path), 4096
	if v.remote || ev.Boot == "" { // each costs requests to a server
		most = 64
	}
	_ = v.apart(func(e *epoch) error {
		if e == nil || ev.Dir == "" {
			return nil
		}
		if ev.Op == opWrite && e.noted[record(inodes, ev.File.ID)] { // the job has moved it out, and the journal has it
			return nil
		}
		if e.outside == nil || len(e.outside) >= 1<<16 {
			e.outside = map[string]*outsideTally{}
		}
		t := e.outside[name]
		if t == nil {
			t = &outsideTally{size: ev.File.Size, appended: ev.Op == opOpen && ev.Flags&unix.O_APPEND != 0}
			e.outside[name] = t
		}
		events := []outsideEvent{ev}
		if t.events++; t.events > most && (ev.Op == opWrite || t.once != nil) {
			short := t.beyond(ev)
			events[0].Op, events[0].At, ev.Op = short.Op, short.At, opUncounted
			if t.once == nil {
				t.once, events = map[outsideOp]bool{}, append(events, ev)
			}
			t.once[short.Op] = short.Op == opWrite || short.Op == opUncounted || short.Op == opCut
		}
		if err := v.withRoom(func() error { return v.appendEvents(outsideLog(e.n), events...) }); err != nil {
			e.warn(handleID(ev.Path), fmt.Sprintf("%s is not rolled back: its change could not be recorded: %v", name, err))
		}
		return nil
	})
}

// holdOutside logs a file that the job can write at an epoch, unless the journal takes care of it. A late
// file is not examined, as that would block. It is left to the engine, like one in a mount below a covered directory.
func (j *Journal) holdOutside(w Writer, late bool) {
	name := w.path()
	noteHeldLog(j, name)
	late = late || j.concerns(name) && !w.Map && j.inOtherMount(name) // w.File may be in another mount namespace
	if !j.LogsOutside(name) && (!j.concerns(name) || !late && !w.Imaged) {
		return
	}
	v, ev := j.volumes[0], outsideEvent{Op: opHold, Blind: !w.Announced, Scratch: j.scratchClass(name)}
	if j.LogsOutside(name) {
		j.outsideNames.note(name, &ev)
	}
	switch {
	case late:
		ev = examineOutside(path.Join(path.Dir(name), PlacePrefix))
		ev.Op, ev.Path = opLate, []byte(name)
		v.addOutside(ev)
		return
	case w.Imaged:
		ev.Op = opImage
	case w.Map:
		ev.Op = opView
	case w.Append:
		ev.Flags = unix.O_APPEND
		v.meetAppenders(name)
	case w.Update:
		ev.Flags = unix.O_RDWR
	}
	v.addOutside(ev.about(name))
}

// inOtherMount reports whether no journal is on the mount of a file.
func (j *Journal) inOtherMount(name string) bool {
	fd, err := unix.Open(name, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	_, _, err = j.volumeOf(fd)
	return errors.Is(err, ErrOutside)
}

// meetAppenders lets jobs that append to one file know of each other, if their journals are side by side or
// beside the file. That is the only evidence where writes are not announced, as after >> in a shell. Marks
// that cannot be made cost no data: a rollback then sets the lines aside.
func (v *volume) meetAppenders(name string) {
	id := string(handleID([]byte(name)))
	if unix.Symlinkat("-", v.place.fd, outsideAppends+id) != nil || v.met.Add(1) > 64 { // each costs a listing
		return
	}
	for _, dir := range []string{path.Dir(v.place.path), path.Dir(name)} {
		all, _ := list(unix.AT_FDCWD, dir)
		for _, entry := range all {
			place := path.Join(dir, entry)
			if !strings.HasPrefix(entry, PlacePrefix) || place == v.place.path {
				continue
			}
			if _, err := os.Lstat(path.Join(place, outsideAppends+id)); err != nil {
				continue
			}
			_ = unix.Symlink("-", path.Join(place, outsideShared+id))
			if alsoCovers(place, "/") { // it runs
				_ = unix.Symlinkat("-", v.place.fd, outsideShared+id)
			}
		}
	}
}

// removeAbandoned makes way for an exclusive creation that the job repeats after a rollback: it would take
// its own file for somebody else's lock or result. If that fails, the program gets EEXIST.
func (j *Journal) removeAbandoned(name string) {
	v, mark := j.volumes[0], outsideCreated+string(handleID([]byte(name)))
	was, err := readLink(v.place.fd, mark)
	if err != nil || unix.Unlinkat(v.place.fd, mark, 0) != nil || was != fmt.Sprint(examineOutside(name).File) {
		return
	}
	_, _ = v.asideStore().Apply(aside.Change{Path: name, Removes: true, Do: func() error { return unix.Unlink(name) }})
}
