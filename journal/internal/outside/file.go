package outside

import (
	"bytes"
	"cmp"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// loggedFile is what the logs from some epoch on say about a path.
type loggedFile struct {
	now     event
	atEpoch []event     // what the job gets back in a rollback
	first   fileState   // when the job first came to the path
	former  []byte      // event.Former, then
	link    []byte      // event.Link, then
	mode    uint32      // event.Mode, then
	access  *fileAccess // event.Access, then
	base    event       // before its first change
	end     int64       // the length that its counted writes explain
	stop    *fileState  // as the stopped job left it
	created vfs.ID      // made with O_EXCL
	madeAs  string      // the path of the OpMade of what is here now
	note    job.Note    // of an earlier rollback

	scratch  scratchdir.Class // at the epoch
	touched  [2]int64         // event.At of the first and the last OpScratch
	movedDir bool             // a directory has left the path

	held, imaged, late bool // at the epoch
	settled            bool // by an earlier rollback: the length in the image may be out of date
	positioned         bool // opened without O_APPEND
	updated            bool // opened in a way that needs the former contents
	wrote, inPlace     bool // by announced changes
	blind, uncounted   bool
	foreign            bool // it has grown by more than the job wrote
	replaced           bool // the resumed job makes it anew
	made               bool // the job has put there what is at the path, or has emptied it
	madeHere           bool // by the latest event, which preceded its call
	removed, moved     bool // the file of the epoch
	inNewDir           bool // the job has made its directory
	formerInDoubt      bool // former may lack what others wrote before the job replaced or removed the file
}

// add takes the next event. atEpoch says that it is in the log of the epoch that the job returns to.
func (f *loggedFile) add(ev event, atEpoch bool) {
	if f.base.Op == "" || ev.Op == OpHold && ev.Scratch == scratchdir.Other { // the latter: another pod has it open
		f.scratch = ev.Scratch
	}
	f.movedDir = f.movedDir || ev.IsDir
	// A new scratch name that has no event yet came by a rename that the journal has recorded.
	arrived := ev.Scratch == scratchdir.Fresh && !ev.IsDir && (ev.Op == OpRemove || ev.Op == OpMove)
	if f.base.Op == "" && ev.Op != OpMade && !arrived {
		f.first, f.link = ev.File, ev.Link
	}
	if f.former == nil && !f.replaced && (ev.File == f.first || f.grewTo(ev.File)) {
		f.former = ev.Former[:min(int64(len(ev.Former)), f.first.Size)]
		f.formerInDoubt = !f.explains(ev.File)
	}
	if !f.wrote && !f.blind && (f.base.Op == "" || f.base.File != ev.File) { // the job has no part in what happened so far
		f.base, f.end = ev, ev.File.Size
	}
	if f.base.Sum == 0 && f.base.File == ev.File {
		f.base.Sum = ev.Sum
	}
	f.blind = f.blind || ev.Blind
	switch ev.Op {
	case OpHold, OpView, OpImage, opLate:
		f.hold(ev, atEpoch)
	case OpOpen:
		f.open(ev)
	case opWrite, opCut, opRewrite:
		f.write(ev)
	case opUncounted:
		f.wrote, f.uncounted = true, true
	case opCreated:
		if f.replace(); ev.Flags&unix.O_APPEND == 0 {
			f.created, f.made = ev.File.ID, true
		}
	case OpReplace, OpMade:
		f.replace()
		f.made, f.madeHere = true, ev.Op == OpMade && ev.File.ID == ""
	case OpRemove, OpMove:
		if !f.replaced && f.first.ID != "" {
			f.removed, f.moved, f.mode, f.access = ev.File.Size > 0 && !f.held, ev.Op == OpMove, ev.Mode, ev.Access
			f.formerInDoubt = f.formerInDoubt || !f.explains(ev.File)
		}
		f.replace()
		f.made, f.madeHere = false, false
	case opSettled:
		if !f.named() {
			f.note = ev.Note
		}
		if atEpoch { // a rollback to a later epoch has left what the job wrote before that
			f.settled, f.first, f.base, f.end = true, ev.File, ev, ev.File.Size
		}
	case OpScratch:
		f.touched = [2]int64{cmp.Or(f.touched[0], ev.At), ev.At}
	case opStopped:
		f.stop = &ev.File
	default: // OpBlind, or that of a later release
		f.blind = true
	}
}

// grewTo reports whether the job's appends explain a state, so that the file still begins as it first was.
func (f *loggedFile) grewTo(s fileState) bool {
	appended := !f.positioned && !f.inPlace && !f.foreign && f.base.File == f.first
	return appended && s.ID == f.first.ID && s.Size > f.first.Size && (!f.counted() || s.Size == f.end)
}

// explains reports whether nobody else has had a part in a state.
func (f *loggedFile) explains(s fileState) bool {
	return s == f.first || f.counted() && f.grewTo(s)
}

func (f *loggedFile) hold(ev event, atEpoch bool) {
	f.positioned = f.positioned || ev.Flags&unix.O_APPEND == 0
	f.blind = f.blind || ev.Op != OpHold && ev.Op != opLate
	if !atEpoch {
		return
	}
	if ev.File.Size > f.base.File.Size && !f.wrote && !f.settled { // another node has flushed its writes
		f.base, f.end = ev, ev.File.Size
	}
	f.atEpoch, f.updated = append(f.atEpoch, ev), f.updated || ev.Op != OpHold || ev.Flags != 0
	f.held, f.imaged, f.late = f.held || ev.Op != OpView, f.imaged || ev.Op == OpImage, f.late || ev.Op == opLate
}

func (f *loggedFile) open(ev event) {
	appends := ev.Flags&unix.O_APPEND != 0
	f.positioned = !appends || f.positioned && !f.replaced
	f.updated = f.updated || ev.Flags&(unix.O_ACCMODE|unix.O_CREAT) == unix.O_RDWR
	f.made = f.made || ev.Flags&unix.O_CREAT != 0 && ev.File.ID == ""
	if appends { // others may append, too
		f.created = ""
	}
}

// replace forgets the earlier writes, except for those in place: the job may read them before it comes here again. So it
// may read a file that it had open at the epoch, unless that is plain output.
func (f *loggedFile) replace() {
	if f.held && f.updated {
		f.wrote, f.inPlace = true, f.inPlace || !f.blind && f.base.File.Size > 0
		f.uncounted, f.positioned = true, true
		return
	}
	f.replaced, f.positioned = true, true
	f.wrote, f.blind, f.uncounted, f.foreign = false, false, false, false
}

func (f *loggedFile) write(ev event) {
	switch {
	case f.replaced && f.positioned, ev.Op == opWrite && ev.N == 0 && !f.positioned:
		return
	case ev.Op == opRewrite && !f.held && !f.updated:
		f.inPlace, f.made = false, true
		f.replace()
		return
	}
	f.wrote, f.foreign = true, f.foreign || f.counted() && ev.File.Size > f.end
	switch {
	case ev.Op == opWrite && ev.N == 0: // fallocate(2)
		f.uncounted = true
	case ev.Op == opWrite && !f.positioned:
		f.end += ev.N
	default:
		f.inPlace, f.end = f.inPlace || ev.At < f.base.File.Size, max(f.end, ev.At+ev.N)
	}
}

// isNew reports whether the job has made both the name and the directory, symbolic link or FIFO that has it now.
func (f *loggedFile) isNew() bool { return f.made && f.madeAs != "" && f.first.ID == "" && !f.held }

// departure says how the file of the epoch has left the path, "" if it has not.
func (f *loggedFile) departure() string {
	switch now := f.now.File; {
	case f.moved && (now.ID != f.first.ID || now.ID == anyID && now != f.first):
		return "was renamed"
	case f.removed && now.ID == "":
		return "was removed"
	}
	return ""
}

// named reports whether an earlier rollback has left the file wrong.
func (f *loggedFile) named() bool {
	return f.note.Kind == job.NoteFile || f.note.Kind == job.NoteOverwritten
}

// counted reports whether the logs have every write of the job.
func (f *loggedFile) counted() bool { return !f.blind && !f.uncounted }

// changed reports whether the job may have changed the contents.
func (f *loggedFile) changed() bool {
	last, was := f.now.File, f.base.File
	if f.stop != nil {
		last = *f.stop
	}
	switch {
	case f.inPlace:
		return true
	case !f.blind || !f.positioned || last.Size != was.Size || last.Size == 0:
		return (f.wrote || f.blind) && last.Size != was.Size
	case f.base.Sum != 0 && last == f.now.File:
		return f.base.Sum != f.now.checksum()
	}
	return last != was
}

// changedSinceStop reports whether somebody has changed the file while the job did not run.
func (f *loggedFile) changedSinceStop() bool { return f.stop != nil && *f.stop != f.now.File }

// conflict returns what keeps the job from being restarted, or "". Lines that were added to a log do not. The
// engine checks whether an open file is still there, or has been copied.
func (f *loggedFile) conflict() string {
	switch now := f.now.File; {
	case !f.changedSinceStop() || f.replaced || f.late || now.ID == "" || len(f.atEpoch) == 0 && !f.changed():
		return ""
	case now.ID != f.stop.ID && f.held && !f.imaged:
		return ""
	case now.ID != f.stop.ID:
		return planner.WasReplaced
	case !f.positioned && now.Size >= f.stop.Size:
		return ""
	}
	return planner.WasChanged
}

// openAtEpoch says how the job had the file open or mapped.
func (f *loggedFile) openAtEpoch() planner.Open {
	switch {
	case len(f.atEpoch) == 0:
		return planner.Closed
	case slices.ContainsFunc(f.atEpoch, func(ev event) bool { return ev.Op != OpHold || ev.Flags&unix.O_RDWR != 0 }):
		return planner.ReadWrite
	}
	return planner.WriteOnly
}

// facts describes the file for the planner. The log can undo only the job's appends; a file that the job has made anew
// counts as unwritten, and is left to restoreRewritten.
func (f *loggedFile) facts() planner.File {
	now, was := f.now.File, f.base.File
	if now.ID == "" {
		return planner.File{Others: filever.Same}
	}
	madeAnew := f.replaced && !f.inPlace && (f.blind || f.foreign && f.first.ID != "")
	changed := f.changed()
	facts := planner.File{Written: changed && !madeAnew, Others: filever.Changed, Stopped: f.changedSinceStop(), Tolerated: f.conflict() == ""}
	facts.Open = f.openAtEpoch()
	facts.AtRisk = facts.Stopped && f.positioned && (f.held || f.replaced || changed)

	editedWhileOpen := !changed && f.held && f.positioned && now != f.first && !f.wrote && !f.replaced
	writtenByBoth := facts.Written && (f.foreign || was.ID != "" && now.ID != was.ID)
	if !facts.Tolerated || facts.AtRisk || editedWhileOpen || writtenByBoth {
		return facts
	}
	overwritten := f.inPlace || f.blind && f.positioned || now.Size < was.Size
	indexed := bytes.HasSuffix(f.now.Path, []byte("-wal")) // SQLite has an index of that log in another file
	facts.Others, facts.Saved, facts.Sole = filever.Same, !overwritten && !indexed, f.counted() && !f.positioned && now.Size == f.end
	return facts
}
