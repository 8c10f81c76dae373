package playback

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// survey is what the journals from an epoch on say about the job's files, and how those are now. Taking
// it changes no file.
type survey struct {
	v        *store.Volume
	logs     outside.Logs
	layers   []*layer // oldest first
	present  map[vfs.ID]located
	dirs     map[vfs.ID]string       // paths of the directories that were walked
	makers   map[vfs.ID]aside.Writer // of what has the job's names and is no regular file with contents
	tracked  bool                    // every write access of the job to an older file has evidence
	complete bool                    // so has every file that it created
	alive    time.Time               // the last heartbeat
	stop     stopRecord
	imaged   map[string]bool // see ImagedSince
	users    otherUsers
}

// located is a regular file at a name that the job has touched.
type located struct {
	vfs.File
	path string
}

// layer is the journal of one epoch, with its records read.
type layer struct {
	*player
	accesses  map[vfs.ID]access.Verdict
	holdings  map[vfs.ID]store.Holding
	shared    map[vfs.ID]string
	ends      map[vfs.ID]uint32 // store.EndsOf the files that the job has appended to, as it found them
	chmods    map[vfs.ID]bool
	tracks    bool
	lacksMade bool // accesses has regular files only, as in format 1

	// The records that the survey has corrected, for a playback to store; "" removes one.
	corrected map[string]string
}

// survey reads the journals from an epoch on. The caller closes the result.
func (r Rollback) survey(ctx context.Context, from job.Epoch) (*survey, error) {
	s := &survey{v: r.v, present: map[vfs.ID]located{}, dirs: map[vfs.ID]string{}, makers: map[vfs.ID]aside.Writer{}, tracked: !r.v.IsPlaying(), complete: true}
	s.logs, s.users = outside.LogsOf(r.v, r.all, r.on), r.findOtherUsers()
	if len(r.v.Followed) > 0 {
		s.imaged = ImagedSince(r.all, r.on, from)
	}
	beat, err := vfs.StatFresh(r.v.Place.FD, store.Counter)
	s.alive, s.tracked = time.Unix(beat.Mtime.Sec, 0), s.tracked && err == nil
	if s.stop, err = r.readStop(); err != nil {
		return nil, err
	}
	all, err := r.v.Epochs()
	for _, n := range all {
		if n >= from && err == nil {
			err = s.load(ctx, n)
		}
	}
	for _, l := range s.layers {
		if err == nil {
			err = l.eachTop(func(d vfs.Dir) error { return s.walk(ctx, d) })
		}
	}
	if err != nil {
		s.close()
		return nil, err
	}
	if !s.tracked || !s.complete {
		maps.DeleteFunc(s.makers, func(_ vfs.ID, maker aside.Writer) bool { return maker == aside.Other })
	} else {
		findEmptyFilesOfOthers(s)
	}
	if s.tracked {
		s.adopt()
		s.forgetRead()
		s.forgetWiped()
	}
	return s, nil
}

func (s *survey) close() {
	for _, l := range s.layers {
		l.e.Close()
	}
}

func (s *survey) load(ctx context.Context, n job.Epoch) error {
	e, err := s.v.Open(n)
	if err != nil {
		return err
	}
	l := &layer{
		player: newPlayer(ctx, e, nil), accesses: map[vfs.ID]access.Verdict{}, holdings: map[vfs.ID]store.Holding{},
		shared: map[vfs.ID]string{}, chmods: map[vfs.ID]bool{}, ends: map[vfs.ID]uint32{}, corrected: map[string]string{},
	}
	s.layers = append(s.layers, l)
	err = errors.Join(l.load(),
		l.index.Records(store.Holdings, func(id vfs.ID, text string) { l.holdings[id] = store.ParseHolding(text) }),
		l.index.Records(store.Shared, func(id vfs.ID, text string) { l.shared[id] = text }),
		l.index.Records(store.Chmods, func(id vfs.ID, _ string) { l.chmods[id] = true }))
	_, isWatched, _ := e.Table.Reread(store.Watched)
	switch {
	case err != nil:
	case isWatched:
		l.tracks, err = true, s.judge(l)
	case e.Has(store.Tracked) && s.hasWrittenLog():
		l.lacksMade = true
		l.tracks, err = true, l.index.Records(store.Accesses, func(id vfs.ID, text string) { l.accesses[id] = store.ParseAccess(text) })
	}
	s.tracked = s.tracked && l.index.Whole && l.tracks
	return err
}

// judge reads the sessions of a layer.
func (s *survey) judge(l *layer) error {
	evidence, err := store.ReadSessions(l.e.Dir.FD, ".")
	if err != nil && !vfs.Vanished(err) {
		return err
	}
	s.complete = s.complete && evidence.Complete
	unseen := l.e.Has(store.Resumed)
	for _, name := range evidence.IDs() {
		id := l.index.Now(vfs.ID(name))
		var atEpoch *vfs.Stamp
		if a, old := l.index.Inodes[id]; old {
			atEpoch = new(a.Stamp())
		}
		l.ends[id] = evidence.Ends(name, l.index.Inodes[id].Size)
		verdict := evidence.Judge(name, atEpoch, s.v.Differ)
		if _, held := l.holdings[id]; held && unseen {
			continue
		}
		if l.accesses[id] = verdict; verdict.Shared != "" {
			l.shared[id] = verdict.Shared
		}
	}
	if unseen {
		for id := range l.holdings {
			l.accesses[id] = access.Verdict{State: access.Unknown}
		}
	}
	if l.e.StayedFrozen() { // whatever its output has gained is the work of others
		maps.DeleteFunc(l.accesses, func(id vfs.ID, _ access.Verdict) bool { return l.holdings[id].WriteOnly || l.holdings[id].Appends })
	}
	return nil
}

// walk looks at the names in a directory that the job has touched, and at those below.
func (s *survey) walk(ctx context.Context, d vfs.Dir) error {
	if _, walked := s.dirs[d.ID]; walked {
		return nil
	}
	s.dirs[d.ID] = d.Path
	var touched []string
	for _, l := range s.layers {
		created, err := l.index.MadeIn(d.ID)
		if err != nil {
			return err
		}
		touched = slices.AppendSeq(slices.AppendSeq(touched, maps.Keys(l.index.Names[d.ID])), maps.Keys(created))
	}
	slices.Sort(touched)
	for _, name := range slices.Compact(touched) {
		f, err := s.v.LookFresh(d.FD, name)
		progress.Made()
		if f.ID != vfs.Nothing && !f.Is(unix.S_IFREG) {
			s.findMaker(f.ID)
		}
		switch {
		case f.Is(unix.S_IFREG):
			s.present[f.ID] = located{s.asLeft(f), path.Join(d.Path, name)}
		case f.Is(unix.S_IFDIR) && f.Mount == s.v.Mount:
			err = s.layers[0].within(d, name, func(sub vfs.Dir) error { return s.walk(ctx, sub) })
		}
		if errors.Is(err, unix.EACCES) || vfs.Vanished(err) { // what is in there may seem to be gone
			s.tracked, err = false, nil
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// findMaker finds out who has made a directory, a link or the like.
func (s *survey) findMaker(id vfs.ID) {
	maker := aside.Other
	for _, l := range s.layers {
		if _, traced := l.accesses[id]; traced {
			s.makers[id] = aside.Job
			return
		}
		if _, noted := l.index.Inodes[id]; noted || l.lacksMade {
			maker = aside.Unknown
		}
	}
	s.makers[id] = maker
}

// adopt deals with files that others have changed while the job had them open, before its first write.
func (s *survey) adopt() {
	for i, l := range s.layers {
		for id, verdict := range l.accesses {
			f, here := s.present[id]
			switch {
			case verdict.Adopted == vfs.Stamp{} || !here:
			case s.writtenIn(s.layers[:i], id):
				l.shared[id] = f.path
			case f.Stamp() == verdict.Adopted:
				delete(l.accesses, id)
			case l.e.Has(store.Record(store.Contents, id)) || l.e.Has(store.Record(store.Blocks, id)) || f.Stamp().Size < verdict.Adopted.Size:
				l.shared[id] = f.path
			default: // the job has appended to their lines
				l.index.Inodes[id], l.ends[id] = l.index.Inodes[id].With(verdict.Adopted), 0
				l.corrected[store.Record(store.Inodes, id)] = l.index.Inodes[id].String()
			}
		}
	}
}

func (s *survey) writtenIn(layers []*layer, id vfs.ID) bool {
	return slices.ContainsFunc(layers, func(l *layer) bool { return l.accesses[id].State != access.None })
}

// forgetRead drops the records of files that the job has opened for updating and only read, if others have replaced or
// removed them: it would have gone on with what it had.
func (s *survey) forgetRead() {
	onlyRead := func(id vfs.ID) bool {
		return !slices.ContainsFunc(s.layers, func(l *layer) bool {
			_, noted := l.index.Inodes[id]
			return noted && (!l.accesses[id].Read || l.chmods[id])
		}) && !s.removedByJob(id)
	}
	for _, l := range s.layers {
		for dir, in := range l.index.Names {
			for name, id := range in {
				if _, here := s.present[id]; here || !l.accesses[id].Read || s.dirs[dir] == "" || !onlyRead(id) {
					continue
				}
				now, err := s.v.At(unix.AT_FDCWD).Look(path.Join(s.dirs[dir], name))
				if _, touched := l.accesses[now.ID]; err != nil || touched {
					continue
				}
				if !slices.ContainsFunc(s.layers, func(l *layer) bool { return l.index.Inodes[now.ID].Mode != 0 }) {
					delete(s.present, now.ID)
				}
				l.forget(dir, name)
			}
		}
	}
}

// forget drops the records of a name and its file.
func (l *layer) forget(dir vfs.ID, name string) {
	id := l.index.Names[dir][name]
	delete(l.index.Names[dir], name)
	for _, key := range []string{store.NameRecord(store.Names, dir, name), store.Record(store.Inodes, id), store.Record(store.Contents, id), store.Record(store.Blocks, id), store.Record(store.Samples, id)} {
		l.corrected[key] = ""
	}
}

// storeCorrections makes the journals say what the survey has found.
func (s *survey) storeCorrections() error {
	for _, l := range s.layers {
		for _, key := range slices.Backward(slices.Sorted(maps.Keys(l.corrected))) { // names first
			change := l.e.Table.Remove
			if text := l.corrected[key]; text != "" {
				change = func(key string) error { return l.e.Table.Set(key, text) }
			}
			if err := change(key); err != nil {
				return err
			}
		}
	}
	return nil
}

// history is what the journals know of one file.
type history struct {
	old     bool           // it was there before the job first touched it
	before  vfs.Stamp      // then
	written bool           // the job may have written to it since
	last    access.Verdict // how the job left it
	shared  bool           // others wrote to it between the job's writes
	inPlace bool           // it was open at an epoch, and not for appending
}

// closed reports whether last.Left is known.
func (h *history) closed() bool {
	return (h.last.State == access.Closed || h.last.State == access.Own) && !h.last.Raced
}

func (s *survey) history(id vfs.ID) (h history) {
	unknown := access.Verdict{State: access.Unknown}
	for _, l := range s.layers {
		a, noted := l.index.Inodes[id]
		hold, held := l.holdings[id]
		h.inPlace = h.inPlace || held && !hold.Appends
		// A node that missed this epoch, of an abandoned checkpoint, writes on without a record here.
		unseen := h.last.State == access.Unknown || h.last.State == access.Open && !held
		switch {
		case noted && !h.old && !h.written:
			h.old, h.before, h.last = true, a.Stamp(), access.Verdict{State: access.Closed, Left: a.Stamp()}
		case noted && h.closed() && s.v.Differ(h.last.Left, a.Stamp()):
			h.shared = h.shared || s.tracked
		}
		if _, ok := l.shared[id]; ok && !unseen && l.tracks {
			h.shared = true
		}
		if now := l.accesses[id]; now.State != access.None && (noted || hold.Path == "") {
			h.written, h.last = true, now
		}
		if unseen {
			h.last = unknown
		}
	}
	if !s.tracked || !s.complete && !h.old && !h.written {
		h.written, h.last = true, unknown
	}
	return h
}

// rewritten reports whether the old part of a file has changed while the job has only appended to it.
func (s *survey) rewritten(f located, h history) bool {
	if !s.tracked || !h.old || h.before.Size == 0 {
		return false
	}
	var was uint32
	for i, l := range s.layers {
		hold, held := l.holdings[f.ID]
		if held && !hold.Appends {
			return false
		}
		if was == 0 && l.index.Inodes[f.ID].Stamp() == h.before {
			if was = l.ends[f.ID]; i == 0 && hold.Stamp == h.before {
				was = cmp.Or(was, hold.Ends)
			}
		}
		// These are made before a change in place.
		if slices.ContainsFunc([]string{store.Blocks, store.Samples, store.Losses}, func(kind string) bool { return l.e.Has(store.Record(kind, f.ID)) }) {
			return false
		}
		if l.e.Has(store.Record(store.Contents, f.ID)) {
			now := store.EndsOf(vfs.PathIn(l.e.Dir.FD, store.Record(store.Contents, f.ID)), h.before.Size)
			return was != 0 && now != 0 && now != was
		}
	}
	if was != 0 && f.Stamp().Size >= h.before.Size {
		now := store.EndsOf(f.path, h.before.Size)
		return now != 0 && now != was
	}
	return f.Stamp().Size < h.before.Size
}

// kept lists the files that the job has written and then removed. Their paths are those in a journal.
func (s *survey) kept() (all []located) {
	for _, l := range s.layers {
		for id := range l.accesses {
			for _, holder := range s.layers {
				if _, here := s.present[id]; here || !l.index.Inodes[id].Is(unix.S_IFREG) {
					break
				}
				if f, err := s.v.LookFresh(holder.e.Dir.FD, store.Record(store.Files, id)); err == nil && f.ID == id {
					all = append(all, located{f, vfs.PathIn(holder.e.Dir.FD, store.Record(store.Files, id))})
				}
			}
		}
	}
	return all
}

// missing returns the former paths of the files that somebody else has taken from their names.
func (s *survey) missing() map[vfs.ID]string {
	paths := map[vfs.ID]string{}
	if !s.tracked {
		return paths
	}
	for _, l := range s.layers {
		for dir, in := range l.index.Names {
			for name, id := range in {
				if _, here := s.present[id]; !here && l.index.Inodes[id].Is(unix.S_IFREG) && !s.removedByJob(id) {
					at, walked := s.dirs[dir]
					if !walked {
						at = l.index.PathOf(dir)
					}
					paths[id] = path.Join(at, name)
				}
			}
		}
	}
	maps.DeleteFunc(paths, func(_ vfs.ID, p string) bool { return !s.v.Covers(p) })
	return paths
}

func (s *survey) removedByJob(id vfs.ID) bool {
	for _, l := range s.layers {
		if kept, err := vfs.Look(l.e.Dir.FD, store.Record(store.Files, id)); err != nil || kept.ID != vfs.Nothing || l.e.Has(store.Record(store.Unlinked, id)) {
			return true
		}
	}
	return slices.ContainsFunc([]string{store.Gone, store.Left}, func(kind string) bool {
		f, err := vfs.Look(s.v.Place.FD, store.Record(kind, id))
		return err != nil || f.ID != vfs.Nothing
	})
}
