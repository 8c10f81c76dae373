package journal

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/progress"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
)

// demand estimates the room that a rollback needs on one volume. The rollback is refused by this estimate before it
// changes a file. If the disk fills up all the same, the rollback stops, and keeps its records for another attempt.
type demand struct {
	copies   int64 // bytes that are set aside, beyond those that are cut off from their files
	repeated int64 // the other bytes that are set aside; they take room once the job writes them again
	restored int64 // bytes that files get back
	freed    int64 // bytes of the job's new files, which are removed
	moved    int64 // the most bytes that exist twice while the end of one file is set aside
	items    int64 // in the store
	mapped   int64 // bytes of mapped files that may have changed without a new time; they are named, but refuse nothing
}

// itemBytes is what an item in the store takes beyond its data: a manifest, and part of a block.
const itemBytes = 8 << 10

// setAside counts a copy of some bytes, of which the last cut ones then leave their file.
func (d *demand) setAside(bytes, cut int64) {
	if bytes > 0 {
		d.copies, d.repeated, d.moved, d.items = d.copies+bytes-cut, d.repeated+cut, max(d.moved, cut), d.items+1
	}
}

// countBytes returns what must be free for the rollback, and for the job to get as far as it was.
func (d *demand) countBytes(r room) int64 {
	rollback := d.restored - d.freed + max(d.moved, r.headroom(d.copies))
	return d.copies + max(rollback, d.repeated) + d.items*itemBytes
}

// explain returns the refusal. With the room that it names, the job also has what is free now for its further work.
func (d *demand) explain(s *space, r room) *aside.RoomError {
	bytes := d.countBytes(r)
	if bytes > r.Bytes.Free {
		bytes += r.Bytes.Free
	}
	return &aside.RoomError{Dir: path.Dir(s.v.place.path), Bytes: bytes + d.mapped, Files: 2 * d.items}
}

// compare refuses a demand that exceeds the free room.
func (d *demand) compare(s *space) error {
	if *d == (demand{}) { // spares the question to a quota server
		return nil
	}
	if r := s.room(); d.countBytes(r) > r.Bytes.Free || 2*d.items > r.Files.Free {
		return d.explain(s, r)
	}
	return nil
}

// check frees what the journals no longer need, until the demand fits.
//
// Expected errors: *aside.RoomError.
func (d *demand) check(s *space) error {
	return s.v.withRoom(func() error { return d.compare(s) })
}

// headroom is what copies of some size leave free for the resumed job.
func (r room) headroom(copies int64) int64 { return min(copies, reserve, r.Bytes.All/20) }

// admitCopy is aside.Store.Room.
func (s *space) admitCopy(bytes int64) error {
	if bytes < notable {
		return nil
	}
	return (&demand{copies: bytes}).check(s)
}

// estimator finds the demand of a playback.
type estimator struct {
	survey  *survey
	writers map[fileID]aside.Writer // as in plan
	exact   bool                    // read the files; without it, all of a saved file counts as overwritten
}

// check reads files only if room is short.
//
// Expected errors: *aside.RoomError.
func (x estimator) check() error {
	space := &x.survey.v.space
	if x.estimate().compare(space) == nil {
		return nil
	}
	x.exact = true
	return x.estimate().check(space)
}

func (x estimator) estimate() *demand {
	d := &demand{}
	if s := x.survey; len(s.layers) > 0 {
		if logs, err := s.v.readOutside(s.layers[0].e.n); err == nil { // else the rollback fails
			d = estimateOutside(s.v, logs.files, s.layers[0].e.n)
		}
	}
	for id, f := range x.listFiles() {
		switch writer := x.writers[id]; {
		case writer == aside.Other:
		case slices.ContainsFunc(x.survey.layers, func(l *layer) bool { return l.inodes[id].is(unix.S_IFREG) }):
			x.addContents(d, f, writer)
		case writer == aside.Job:
			d.freed += f.takes()
		case f.stamp().Size > 0 && !x.survey.v.asideStore().Exceeds(f.takes()): // a link sets it aside
			if d.items++; x.survey.writtenIn(x.survey.layers, id) { // else the job is not known to write it again
				d.repeated += f.takes()
			}
		}
	}
	return d
}

// listFiles returns the regular files that the job has touched, also those that a journal keeps after their removal.
func (x estimator) listFiles() map[fileID]located {
	all := maps.Clone(x.survey.present)
	for _, l := range x.survey.layers {
		ids, _ := list(l.e.dir.fd, files) // playback reports the error
		for _, id := range ids {
			kept := record(files, fileID(id))
			if f, err := l.e.dir.look(kept); err == nil && f.is(unix.S_IFREG) {
				all[f.id] = located{f, in(l.e.dir.fd, kept)}
			}
			progress.Made()
		}
	}
	return all
}

// addContents follows a file through the journals, from the newest to the oldest. Only the first of them finds the
// file as it is now; the others get an upper bound.
func (x estimator) addContents(d *demand, f located, writer aside.Writer) {
	size, takes, exact := f.stamp().Size, f.takes(), x.exact
	for _, l := range slices.Backward(x.survey.layers) {
		was, noted := l.inodes[f.id]
		if !noted {
			continue
		}
		saved, cut := l.measureSaved(f.id), max(0, size-was.size)
		discarded := cut
		if saved > 0 && writer != aside.Job {
			if discarded = size; exact {
				discarded = l.countDiscarded(f)
			} else if size > wholeUpTo && !l.e.has(record(contents, f.id)) {
				discarded = min(size, saved+cut)
			}
		}
		if writer != aside.Job && !l.e.v.asideStore().Exceeds(min(discarded, takes)) {
			d.setAside(min(discarded, takes), min(cut, takes))
		}
		grown := max(0, min(was.size-size, saved))
		d.restored += grown
		size, takes, exact, writer = was.size, takes+grown, exact && saved+cut == 0, aside.Unknown // as in rollBackContents
		progress.Made()
	}
}

// measureSaved returns the bytes that the copy and the blocks of a file take in a journal.
func (l *layer) measureSaved(id fileID) (bytes int64) {
	for _, kind := range []string{contents, blocks} {
		kept, _ := l.e.dir.look(record(kind, id)) // else it takes nothing
		bytes += kept.takes()
	}
	return bytes
}

// countDiscarded returns how many bytes of a file the playback of a journal discards.
func (l *layer) countDiscarded(f located) (bytes int64) {
	parts, err := l.discarded(f.path, f.id, l.inodes[f.id].size)
	if err != nil {
		return f.stamp().Size
	}
	for _, part := range parts {
		bytes += part.End - part.At
	}
	return bytes
}

// estimateOutside finds the demand of the files outside, and of the mapped files that the image restores. Their copies
// go to the journal's disk, where they free nothing.
func estimateOutside(v *volume, files []*outsideFile, to job.Epoch) *demand {
	d := &demand{}
	for _, f := range files {
		name, do, bytes := string(f.now.Path), planner.Decide(f.facts(), v.j.onConflict), int64(0)
		switch {
		case f.scratch == scratchdir.Stored, aside.Disposable(name):
		case f.imaged && !savedWhole(v, to, f.now.File.ID):
			bytes = f.now.File.Size
		case !f.forEngine() && do.Action == planner.RollBack && do.Writer != aside.Job:
			bytes = f.now.File.Size - f.base.File.Size
		}
		if bytes <= 0 || v.asideStore().Exceeds(bytes) {
			continue
		}
		found, _ := look(unix.AT_FDCWD, name) // else it takes nothing
		if bytes = min(bytes, found.takes()); f.now.File == f.first {
			d.mapped, d.items = d.mapped+bytes, d.items+1
		} else {
			d.setAside(bytes, 0)
		}
	}
	return d
}

// explainFull turns a full disk that has stopped a playback into a refusal with the demand of the next attempt.
func explainFull(ctx context.Context, v *volume, to job.Epoch, cause error) error {
	var refusal *aside.RoomError
	if !errors.As(aside.ExplainFull(cause, path.Dir(v.place.path), 0), &refusal) {
		return cause
	}
	if s, err := v.survey(ctx, to); err == nil {
		defer s.close()
		next := estimator{s, s.findWriters(v.j.onConflict), true}.estimate().explain(&v.space, v.space.room())
		refusal.Bytes, refusal.Files = max(refusal.Bytes, next.Bytes), max(refusal.Files, next.Files)
	}
	return refusal
}

// CheckRoom returns the error with which RollBack would refuse an epoch for lack of room. It changes no file of the
// job, and leaves all other faults to RollBack.
func CheckRoom(ctx context.Context, cfg Config, to job.Epoch) error {
	j, err := Find(cfg)
	if err != nil {
		return nil //nolint:nilerr // see above
	}
	defer func() { _ = j.Close() }() // nothing was written
	defer j.standStill()()
	j.trees.attach()
	var errs []error
	for _, v := range j.volumes {
		if s, err := v.survey(ctx, to); err == nil {
			errs = append(errs, estimator{survey: s, writers: s.findWriters(j.onConflict)}.check())
			s.close()
		}
	}
	return errors.Join(errs...)
}
