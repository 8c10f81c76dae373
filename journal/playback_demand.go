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
	"github.com/lampause/lampause/job"
)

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
		d = s.logs.estimate(s.layers[0].e.n)
	}
	for id, f := range x.listFiles() {
		switch writer := x.writers[id]; {
		case writer == aside.Other:
		case slices.ContainsFunc(x.survey.layers, func(l *layer) bool { return l.index.inodes[id].is(unix.S_IFREG) }):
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
		was, noted := l.index.inodes[f.id]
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
	parts, err := l.saved.discarded(f.path, f.id, l.index.inodes[f.id].size)
	if err != nil {
		return f.stamp().Size
	}
	for _, part := range parts {
		bytes += part.End - part.At
	}
	return bytes
}

// explainFull turns a full disk that has stopped a playback into a refusal with the demand of the next attempt.
func (r rollback) explainFull(ctx context.Context, to job.Epoch, cause error) error {
	var refusal *aside.RoomError
	if !errors.As(aside.ExplainFull(cause, path.Dir(r.v.place.path), 0), &refusal) {
		return cause
	}
	if s, err := r.survey(ctx, to); err == nil {
		defer s.close()
		next := estimator{s, s.findWriters(r.on), true}.estimate().refusal(&r.v.space)
		refusal.Bytes, refusal.Files = max(refusal.Bytes, next.Bytes), max(refusal.Files, next.Files)
	}
	return refusal
}

// checkRoom returns the error with which a playback would refuse an epoch for lack of room.
func (r rollback) checkRoom(ctx context.Context, to job.Epoch) error {
	s, err := r.survey(ctx, to)
	if err != nil {
		return nil //nolint:nilerr // the playback reports it
	}
	defer s.close()
	return estimator{survey: s, writers: s.findWriters(r.on)}.check()
}
