package playback

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// estimator finds the demand of a playback.
type estimator struct {
	survey  *survey
	writers map[vfs.ID]aside.Writer // as in plan
	exact   bool                    // read the files; without it, all of a saved file counts as overwritten
}

// check reads files only if room is short.
//
// Expected errors: *aside.RoomError.
func (x estimator) check() error {
	space := &x.survey.v.Space
	if x.estimate().Compare(space) == nil {
		return nil
	}
	x.exact = true
	return x.estimate().Check(space)
}

func (x estimator) estimate() *store.Demand {
	d := &store.Demand{}
	if s := x.survey; len(s.layers) > 0 {
		d = s.logs.Estimate(s.layers[0].e.N)
	}
	for id, f := range x.listFiles() {
		switch writer := x.writers[id]; {
		case writer == aside.Other:
		case slices.ContainsFunc(x.survey.layers, func(l *layer) bool { return l.index.Inodes[id].Is(unix.S_IFREG) }):
			x.addContents(d, f, writer)
		case writer == aside.Job:
			d.Freed += f.Takes()
		case f.Stamp().Size > 0 && !x.survey.v.AsideStore().Exceeds(f.Takes()): // a link sets it aside
			if d.Items++; x.survey.writtenIn(x.survey.layers, id) { // else the job is not known to write it again
				d.Repeated += f.Takes()
			}
		}
	}
	return d
}

// listFiles returns the regular files that the job has touched, also those that a journal keeps after their removal.
func (x estimator) listFiles() map[vfs.ID]located {
	all := maps.Clone(x.survey.present)
	for _, l := range x.survey.layers {
		ids, _ := vfs.List(l.e.Dir.FD, store.Files) // playback reports the error
		for _, id := range ids {
			kept := store.Record(store.Files, vfs.ID(id))
			if f, err := l.e.Dir.Look(kept); err == nil && f.Is(unix.S_IFREG) {
				all[f.ID] = located{f, vfs.PathIn(l.e.Dir.FD, kept)}
			}
			progress.Made()
		}
	}
	return all
}

// addContents follows a file through the journals, from the newest to the oldest. Only the first of them finds the
// file as it is now; the others get an upper bound.
func (x estimator) addContents(d *store.Demand, f located, writer aside.Writer) {
	size, takes, exact := f.Stamp().Size, f.Takes(), x.exact
	for _, l := range slices.Backward(x.survey.layers) {
		was, noted := l.index.Inodes[f.ID]
		if !noted {
			continue
		}
		saved, cut := l.measureSaved(f.ID), max(0, size-was.Size)
		discarded := cut
		if saved > 0 && writer != aside.Job {
			if discarded = size; exact {
				discarded = l.countDiscarded(f)
			} else if size > wholeUpTo && !l.e.Has(store.Record(store.Contents, f.ID)) {
				discarded = min(size, saved+cut)
			}
		}
		if writer != aside.Job && !l.e.Volume.AsideStore().Exceeds(min(discarded, takes)) {
			d.SetAside(min(discarded, takes), min(cut, takes))
		}
		grown := max(0, min(was.Size-size, saved))
		d.Restored += grown
		size, takes, exact, writer = was.Size, takes+grown, exact && saved+cut == 0, aside.Unknown // as in rollBackContents
		progress.Made()
	}
}

// measureSaved returns the bytes that the copy and the blocks of a file take in a journal.
func (l *layer) measureSaved(id vfs.ID) (bytes int64) {
	for _, kind := range []string{store.Contents, store.Blocks} {
		kept, _ := l.e.Dir.Look(store.Record(kind, id)) // else it takes nothing
		bytes += kept.Takes()
	}
	return bytes
}

// countDiscarded returns how many bytes of a file the playback of a journal discards.
func (l *layer) countDiscarded(f located) (bytes int64) {
	parts, err := l.saved.discarded(f.path, f.ID, l.index.Inodes[f.ID].Size)
	if err != nil {
		return f.Stamp().Size
	}
	for _, part := range parts {
		bytes += part.End - part.At
	}
	return bytes
}

// ExplainFull turns a full disk that has stopped a playback into a refusal with the demand of the next attempt.
func (r Rollback) ExplainFull(ctx context.Context, to job.Epoch, cause error) error {
	var refusal *aside.RoomError
	if !errors.As(aside.ExplainFull(cause, path.Dir(r.v.Place.Path), 0), &refusal) {
		return cause
	}
	if s, err := r.survey(ctx, to); err == nil {
		defer s.close()
		next := estimator{s, s.findWriters(r.on), true}.estimate().Refusal(&r.v.Space)
		refusal.Bytes, refusal.Files = max(refusal.Bytes, next.Bytes), max(refusal.Files, next.Files)
	}
	return refusal
}

// CheckRoom returns the error with which a playback would refuse an epoch for lack of room.
func (r Rollback) CheckRoom(ctx context.Context, to job.Epoch) error {
	s, err := r.survey(ctx, to)
	if err != nil {
		return nil //nolint:nilerr // the playback reports it
	}
	defer s.close()
	return estimator{survey: s, writers: s.findWriters(r.on)}.check()
}
