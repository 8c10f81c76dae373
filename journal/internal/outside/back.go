package outside

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Logs evaluates the logs of a volume. All processes of the job are frozen, or have ended.
type Logs struct {
	v   *store.Volume
	all store.Volumes
	on  job.OnConflict
}

// LogsOf returns the logs of v, which is one of all. on is the user's choice for files that others have changed.
func LogsOf(v *store.Volume, all store.Volumes, on job.OnConflict) Logs {
	return Logs{v, all, on}
}

// Outcome is what a rollback leaves to the engine.
type Outcome struct {
	Settled        map[string]bool // files that the job held at the epoch. True: it stays as it is. False: the engine rolls it back
	ChangedScratch []string        // to be restored from the image
}

// history is what the logs from some epoch on say, as this node sees it.
type history struct {
	files     []*loggedFile         // ordered by path
	elsewhere map[job.Epoch][]event // on file systems of other nodes; a key for each log
	madeAs    map[vfs.ID]string     // the paths of OpMade
	names     map[job.Epoch][]string
	notes     []job.Note // of opContained
}

func (l Logs) read(from job.Epoch) (*history, error) {
	all, err := listLogs(l.v)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(all, func(n job.Epoch, _ []string) bool { return n < from })
	logs := &history{elsewhere: map[job.Epoch][]event{}, madeAs: map[vfs.ID]string{}, names: all}
	files := map[string]*loggedFile{}
	for _, n := range slices.Sorted(maps.Keys(all)) {
		var events []event
		for _, log := range all[n] {
			more, err := l.loadEvents(log)
			if events = append(events, more...); err != nil {
				return nil, err
			}
		}
		logs.elsewhere[n] = nil
		for _, ev := range events {
			if ev.Op == opContained {
				logs.elsewhere[n], logs.notes = append(logs.elsewhere[n], ev), append(logs.notes, ev.Note)
				continue
			}
			name := string(ev.Path)
			if files[name] == nil {
				files[name] = &loggedFile{now: examine(name)}
			}
			f := files[name]
			if ev.File.ID != "" && (ev.Op == OpMade || ev.Op == OpMove && f.madeHere) {
				logs.madeAs[ev.File.ID] = name
			}
			if f.now.sees(&ev) {
				f.add(ev, n == from)
			} else {
				logs.elsewhere[n] = append(logs.elsewhere[n], ev)
			}
		}
	}
	maps.DeleteFunc(files, func(name string, f *loggedFile) bool {
		covered := len(f.atEpoch) == 0 && (l.all.Concerns(name) && !IsLogged(l.all, name) || f.base.Op == OpImage && l.hasRecordOf(from, name)) // logged for the image of a later epoch
		announced := f.wrote && !f.blind && !f.held && l.notedSince(from, f.now.File.ID)
		return f.base.Op == "" || covered || job.Exempt(name, l.v.Exempt) || announced || !f.held && l.savedWhole(from, f.now.File.ID)
	})
	stop, err := l.loadEvents(StopLog)
	for _, ev := range stop {
		if f := files[string(ev.Path)]; f != nil && f.now.sees(&ev) {
			f.add(ev, false)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		f, dir := files[name], files[path.Dir(name)]
		f.madeAs, f.inNewDir = logs.madeAs[f.now.File.ID], dir != nil && dir.isNew() || f.scratch == scratchdir.Fresh && f.first.Size == 0
		if f.madeHere || f.now.File.ID == anyID && f.madeAs != "" {
			f.madeAs = name
		}
		logs.files = append(logs.files, f)
	}
	return logs, err
}

// RecordStop records how the stopped job has left the logged files, unless there is such a record.
func (l Logs) RecordStop() error {
	if _, err := vfs.StatFresh(l.v.Place.FD, StopLog); !vfs.Vanished(err) {
		return err
	}
	logs, err := l.read(0)
	if err != nil || len(logs.files) == 0 {
		return err
	}
	events := make([]event, len(logs.files))
	for i, f := range logs.files {
		events[i] = f.now
		events[i].Op = opStopped
	}
	return l.replaceEvents(StopLog, events)
}

// Conflicts lists the logged files that keep the job from being restarted at an epoch.
func (l Logs) Conflicts(to job.Epoch) (found []job.Conflict, err error) {
	logs, err := l.read(to)
	if err != nil {
		return nil, err
	}
	unattended := l.v.IsUnattended()
	for _, f := range logs.files {
		if f.facts().Refuses(unattended) {
			found = append(found, job.Conflict{Path: string(f.now.Path), What: f.conflict()})
		}
	}
	return found, nil
}

// RollBack deals with the logged files that this node can see. It replaces their events by the outcome,
// so that other nodes, and later rollbacks, come to the same result and take nothing back twice. It adds to out.
func (l Logs) RollBack(ctx context.Context, to job.Epoch, out *Outcome) (notes []job.Note, err error) {
	if all, err := listLogs(l.v); err != nil || len(all) == 0 || !l.v.Has(to) {
		return nil, err
	}
	defer gate.Dir{FD: l.v.Place.FD, Remote: l.v.Remote}.Lock(outsideLock, l.v.Patience)()
	logs, err := l.read(to)
	if err != nil {
		return nil, err
	}
	asides, rest := l.v.AsideStore(), logs.elsewhere
	if err := l.settleScratch(logs, to, asides, out); err != nil {
		return nil, err
	}
	notes = append(logs.notes, l.recheckDirs(logs.files)...)
	if err := l.estimateFiles(logs.files, to).Check(&l.v.Space); err != nil {
		return nil, err
	}
	if err := l.v.Discard(l.v.Place.FD, StopLog); err != nil { // else another attempt takes our changes for those of others
		return nil, err
	}
	if err := l.restoreNames(logs, to, asides); err != nil {
		return nil, err
	}
	keep := l.findOnlyCopies(logs.files, to)
	for _, f := range logs.files {
		if err := ctx.Err(); err != nil {
			return notes, err
		}
		outcome, err := l.settle(f, asides, func() (job.Note, error) {
			if keep(f) {
				return job.Note{}, nil
			}
			return f.restoreRewritten(asides, l.began(to))
		})
		if err != nil {
			return notes, err
		}
		if outcome.Note.Text != "" && (f.scratch != scratchdir.Other || !l.inTempDir(string(outcome.Path))) {
			notes = append(notes, outcome.Note)
		}
		if f.held && (f.late || outcome.Op == opSettled || !l.all.Concerns(string(outcome.Path))) {
			out.Settled[string(outcome.Path)] = outcome.Op == opSettled
		}
		if len(f.atEpoch) > 0 || outcome.Note.Text != "" {
			rest[to] = append(append(rest[to], f.atEpoch...), outcome)
		}
	}
	for _, f := range slices.Backward(logs.files) { // directories after what is in them
		if !f.isNew() {
			continue
		}
		found, err := l.removeNewName(f, asides, keep(f))
		if err != nil {
			return notes, err
		}
		for _, note := range found {
			outcome := f.now
			outcome.Op, outcome.Note = opSettled, note
			notes, rest[to] = append(notes, note), append(rest[to], outcome)
		}
	}
	for _, n := range slices.Sorted(maps.Keys(rest)) {
		if err := l.replaceEvents(commonLog(n), rest[n]); err != nil {
			return notes, err
		}
		for _, log := range slices.DeleteFunc(logs.names[n], func(log string) bool { return log == commonLog(n) }) {
			if err := l.v.Discard(l.v.Place.FD, log); err != nil {
				return notes, err
			}
		}
	}
	return notes, nil
}

// findOnlyCopies returns a test for the new files that have to stay. If the job has moved a file of the epoch, maybe by
// copying it, any of them may be the only copy.
func (l Logs) findOnlyCopies(files []*loggedFile, to job.Epoch) func(*loggedFile) bool {
	anyMoved, departed := false, map[vfs.ID]bool{}
	for _, f := range files {
		if f.departure() != "" {
			anyMoved, departed[f.first.ID] = anyMoved || !l.inTempDir(string(f.now.Path)), true
		}
	}
	return func(f *loggedFile) bool {
		id := f.now.File.ID
		return anyMoved || departed[id] && f.scratch == scratchdir.Fresh || l.notedSince(to, id) || f.scratch == scratchdir.Other && l.inTempDir(string(f.now.Path))
	}
}

// restoreNames brings back the small files and the links that the job has removed, and takes them out of the logs.
//
// Expected errors: *aside.RoomError.
func (l Logs) restoreNames(logs *history, to job.Epoch, asides *aside.Store) (full error) {
	logs.files = slices.DeleteFunc(logs.files, func(f *loggedFile) bool {
		name := string(f.now.Path)
		if l.inTempDir(name) || l.notedSince(to, f.first.ID) {
			return false
		}
		restored, err := f.restoreRemoved()
		if vfs.IsFull(err) { // after any other error, the file is named
			full = aside.ExplainFull(err, path.Dir(name), allCopies)
		}
		return restored || f.restoreLink(asides)
	})
	return full
}

// settle rolls a file back as far as is safe, and returns the event that stands for all of its past: opSettled,
// or OpBlind if the file is left to the engine. restore deals with a file that the job has rewritten.
func (l Logs) settle(f *loggedFile, asides *aside.Store, restore func() (job.Note, error)) (outcome event, err error) {
	name := string(f.now.Path)
	digest := string(vfs.HandleID(f.now.Path))
	overruled := f.conflict() != "" && l.on == job.ConflictSetAside
	_, alone := vfs.StatFresh(l.v.Place.FD, outsideShared+digest)
	f.foreign = f.foreign || f.changedSinceStop() && !overruled || f.counted() && f.now.File.Size > f.end || !f.counted() && alone == nil
	facts := f.facts()
	d, copied := planner.Decide(facts, l.on), ""
	if d.Copy && (facts.Stopped || !f.forEngine()) {
		if copied, err = store.CopyChanged(asides, name, overruled); err != nil {
			return outcome, err
		}
	}
	if f.forEngine() {
		outcome = f.base
		outcome.Op = OpBlind
		return outcome, nil
	}
	if f.created != "" && f.created == f.now.File.ID && !f.changedSinceStop() {
		if err := l.v.Disk.Symlink(fmt.Sprint(f.now.File), l.v.Place.FD, outsideCreated+digest); err != nil && !errors.Is(err, unix.EEXIST) {
			return outcome, err
		}
	}
	note, err := f.carryOut(d, asides)
	switch {
	case err != nil || note.Text != "" || !f.rewritten():
	case f.formerInDoubt && alone == nil:
		note = sharedNote(name)
	default:
		f.now = examine(name)
		note, err = restore()
	}
	if err != nil {
		return outcome, err
	}
	if note.Text += copied; f.named() || note.Text == "" {
		note = f.note
	}
	outcome = examine(name)
	outcome.Op, outcome.Note = opSettled, note
	if f.base.Sum != 0 {
		outcome.Sum = outcome.checksum()
	}
	return outcome, nil
}

// forEngine reports whether the image knows more about a file than the logs do.
func (f *loggedFile) forEngine() bool {
	switch {
	case f.late:
		return true
	case !f.held || f.settled || f.moved:
		return false
	case f.imaged:
		return !f.foreign || f.now.File.ID == ""
	}
	return f.now.File.ID != f.first.ID || f.blind && !f.foreign && !f.inPlace && !f.replaced
}

// carryOut takes back what the job has added to the end of a file, or says why the file stays.
func (f *loggedFile) carryOut(d planner.Decision, asides *aside.Store) (job.Note, error) {
	name, size := string(f.now.Path), f.base.File.Size
	switch {
	case f.departure() != "":
		return unsavedNote(job.NoteFile, name, f.departure()), nil
	case d.Action == planner.Ignore:
		return job.Note{}, nil
	case d.Action == planner.NameShared:
		return sharedNote(name), nil
	case d.Writer == aside.Other:
		return planner.NoteOfConflict(job.Conflict{Path: name, What: planner.WasChanged}, d.Action), nil
	case d.Action == planner.NameUnsaved:
		return unsavedNote(job.NoteOverwritten, name, planner.WasChanged), nil
	}
	return Discard(asides, aside.Change{Path: name, Writer: d.Writer, Ranges: []aside.Range{{At: size, End: f.now.File.Size}}, Do: func() error {
		return f.edit(func(file *os.File) error { return file.Truncate(size) })
	}})
}

func unsavedNote(kind job.NoteKind, name, what string) job.Note {
	return job.Notef(kind, "%s %s after the checkpoint, and is not rolled back: %s", name, what, outsideAdvice)
}

func sharedNote(name string) job.Note {
	return job.Notef(job.NoteFile, "%s is not rolled back, because somebody else writes to it, too: check it for what the job has written twice", name)
}

// Discard makes a change, and returns what the user has to hear of it.
//
// Expected errors: *aside.RoomError.
func Discard(asides *aside.Store, c aside.Change) (job.Note, error) {
	if _, err := asides.Apply(c); vfs.IsFull(err) {
		return job.Note{}, aside.ExplainFull(err, path.Dir(c.Path), LargestCopy)
	} else if err != nil {
		return job.Notef(job.NoteFile, "%s is not rolled back: %v", c.Path, err), nil
	}
	return job.Note{}, nil
}

var errInUse = errors.New("somebody else is writing to it")

// edit changes the file, unless somebody else has done so since it was examined.
func (f *loggedFile) edit(change func(*os.File) error) error {
	name := string(f.now.Path)
	file, err := os.OpenFile(name, os.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	if examine(name).File != f.now.File {
		return errors.Join(errInUse, file.Close())
	}
	return errors.Join(change(file), file.Close())
}

// Removed lists files of an epoch that the job has removed since, and that no rollback brings back.
func (l Logs) Removed(since job.Epoch) (paths []string, err error) {
	logs, err := l.read(since)
	if err != nil {
		return nil, err
	}
	for _, f := range logs.files {
		name := string(f.now.Path)
		hasCopy := len(f.atEpoch) == 0 && int64(len(f.former)) == f.first.Size && unix.Access(path.Dir(name), unix.F_OK) == nil
		if f.removed && f.now.File.ID == "" && f.first.Size > 0 && f.scratch == scratchdir.Other && !f.imaged && !hasCopy && !l.inTempDir(name) {
			paths = append(paths, name)
		}
	}
	return paths, nil
}
