package journal

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/progress"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
)

// survey is what the journals from an epoch on say about the job's files, and how those are now. Taking
// it changes no file.
type survey struct {
	v        *diskVolume
	logs     outsideReader
	layers   []*layer // oldest first
	present  map[fileID]located
	dirs     map[fileID]string       // paths of the directories that were walked
	makers   map[fileID]aside.Writer // of what has the job's names and is no regular file
	tracked  bool                    // every write access of the job to an older file has evidence
	complete bool                    // so has every file that it created
	alive    time.Time               // the last heartbeat
	stop     stopRecord
	imaged   map[string]bool // see imagedSince
}

// located is a regular file at a name that the job has touched.
type located struct {
	file
	path string
}

// layer is the journal of one epoch, with its records read.
type layer struct {
	*player
	accesses  map[fileID]access.Verdict
	holdings  map[fileID]holding
	shared    map[fileID]string
	ends      map[fileID]uint32 // endsOf the files that the job has appended to, as it found them
	chmods    map[fileID]bool
	tracks    bool
	lacksMade bool // accesses has regular files only, as in format 1

	// The records that the survey has corrected, for a playback to store; "" removes one.
	corrected map[string]string
}

// survey reads the journals from an epoch on. The caller closes the result.
func (r rollback) survey(ctx context.Context, from job.Epoch) (*survey, error) {
	s := &survey{v: r.v, present: map[fileID]located{}, dirs: map[fileID]string{}, makers: map[fileID]aside.Writer{}, tracked: !r.v.isPlaying(), complete: true}
	s.logs = newOutsideReader(r.v, r.all, r.on)
	if len(r.v.followed) > 0 {
		s.imaged = imagedSince(r.all, r.on, from)
	}
	beat, err := fresh(r.v.place.fd, counter)
	s.alive, s.tracked = time.Unix(beat.Mtime.Sec, 0), s.tracked && err == nil
	if s.stop, err = r.readStop(); err != nil {
		return nil, err
	}
	all, err := r.v.epochs()
	for _, n := range all {
		if n >= from && err == nil {
			err = s.load(ctx, n)
		}
	}
	for _, l := range s.layers {
		if err == nil {
			err = l.eachTop(func(d folder) error { return s.walk(ctx, d) })
		}
	}
	if err != nil {
		s.close()
		return nil, err
	}
	if !s.tracked || !s.complete {
		maps.DeleteFunc(s.makers, func(_ fileID, maker aside.Writer) bool { return maker == aside.Other })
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
		l.e.close()
	}
}

func (s *survey) load(ctx context.Context, n job.Epoch) error {
	e, err := s.v.open(n)
	if err != nil {
		return err
	}
	l := &layer{
		player: newPlayer(ctx, e, nil), accesses: map[fileID]access.Verdict{}, holdings: map[fileID]holding{},
		shared: map[fileID]string{}, chmods: map[fileID]bool{}, ends: map[fileID]uint32{}, corrected: map[string]string{},
	}
	s.layers = append(s.layers, l)
	err = errors.Join(l.load(),
		l.index.records(holdings, func(id fileID, text string) { l.holdings[id] = parseHolding(text) }),
		l.index.records(shared, func(id fileID, text string) { l.shared[id] = text }),
		l.index.records(chmods, func(id fileID, _ string) { l.chmods[id] = true }))
	_, isWatched, _ := e.table.Reread(watched)
	switch {
	case err != nil:
	case isWatched:
		l.tracks, err = true, s.judge(l)
	case e.has(tracked) && s.hasWrittenLog():
		l.lacksMade = true
		l.tracks, err = true, l.index.records(accesses, func(id fileID, text string) { l.accesses[id] = parseAccess(text) })
	}
	s.tracked = s.tracked && l.index.whole && l.tracks
	return err
}

// judge reads the sessions of a layer.
func (s *survey) judge(l *layer) error {
	evidence, err := readSessions(l.e.dir.fd, ".")
	if err != nil && !vanished(err) {
		return err
	}
	s.complete = s.complete && evidence.Complete
	unseen := l.e.has(resumed)
	for _, name := range evidence.IDs() {
		id := l.index.now(fileID(name))
		var atEpoch *stamp
		if a, old := l.index.inodes[id]; old {
			atEpoch = new(a.stamp())
		}
		l.ends[id] = evidence.Ends(name, l.index.inodes[id].size)
		verdict := evidence.Judge(name, atEpoch, s.v.differ)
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
	return nil
}

// walk looks at the names in a directory that the job has touched, and at those below.
func (s *survey) walk(ctx context.Context, d folder) error {
	if _, walked := s.dirs[d.id]; walked {
		return nil
	}
	s.dirs[d.id] = d.path
	var touched []string
	for _, l := range s.layers {
		created, err := l.index.madeIn(d.id)
		if err != nil {
			return err
		}
		touched = slices.AppendSeq(slices.AppendSeq(touched, maps.Keys(l.index.names[d.id])), maps.Keys(created))
	}
	slices.Sort(touched)
	for _, name := range slices.Compact(touched) {
		f, err := s.v.lookFresh(d.fd, name)
		progress.Made()
		if f.id != nothing && !f.is(unix.S_IFREG) {
			s.findMaker(f.id)
		}
		switch {
		case f.is(unix.S_IFREG):
			s.present[f.id] = located{s.asLeft(f), path.Join(d.path, name)}
		case f.is(unix.S_IFDIR) && f.mount == s.v.mount:
			err = s.layers[0].within(d, name, func(sub folder) error { return s.walk(ctx, sub) })
		}
		if errors.Is(err, unix.EACCES) || vanished(err) { // what is in there may seem to be gone
			s.tracked, err = false, nil
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// findMaker finds out who has made a directory, a link or the like.
func (s *survey) findMaker(id fileID) {
	maker := aside.Other
	for _, l := range s.layers {
		if _, traced := l.accesses[id]; traced {
			s.makers[id] = aside.Job
			return
		}
		if _, noted := l.index.inodes[id]; noted || l.lacksMade {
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
			case verdict.Adopted == stamp{} || !here:
			case s.writtenIn(s.layers[:i], id):
				l.shared[id] = f.path
			case f.stamp() == verdict.Adopted:
				delete(l.accesses, id)
			case l.e.has(record(contents, id)) || l.e.has(record(blocks, id)) || f.stamp().Size < verdict.Adopted.Size:
				l.shared[id] = f.path
			default: // the job has appended to their lines
				l.index.inodes[id], l.ends[id] = l.index.inodes[id].with(verdict.Adopted), 0
				l.corrected[record(inodes, id)] = l.index.inodes[id].String()
			}
		}
	}
}

func (s *survey) writtenIn(layers []*layer, id fileID) bool {
	return slices.ContainsFunc(layers, func(l *layer) bool { return l.accesses[id].State != access.None })
}

// forgetRead drops the records of files that the job has opened for updating and only read, if others have replaced or
// removed them: it would have gone on with what it had.
func (s *survey) forgetRead() {
	onlyRead := func(id fileID) bool {
		return !slices.ContainsFunc(s.layers, func(l *layer) bool {
			_, noted := l.index.inodes[id]
			return noted && (!l.accesses[id].Read || l.chmods[id])
		}) && !s.removedByJob(id)
	}
	for _, l := range s.layers {
		for dir, in := range l.index.names {
			for name, id := range in {
				if _, here := s.present[id]; here || !l.accesses[id].Read || s.dirs[dir] == "" || !onlyRead(id) {
					continue
				}
				now, err := s.v.at(unix.AT_FDCWD).look(path.Join(s.dirs[dir], name))
				if _, touched := l.accesses[now.id]; err != nil || touched {
					continue
				}
				if !slices.ContainsFunc(s.layers, func(l *layer) bool { return l.index.inodes[now.id].mode != 0 }) {
					delete(s.present, now.id)
				}
				l.forget(dir, name)
			}
		}
	}
}

// forget drops the records of a name and its file.
func (l *layer) forget(dir fileID, name string) {
	id := l.index.names[dir][name]
	delete(l.index.names[dir], name)
	for _, key := range []string{nameRecord(names, dir, name), record(inodes, id), record(contents, id), record(blocks, id), record(samples, id)} {
		l.corrected[key] = ""
	}
}

// storeCorrections makes the journals say what the survey has found.
func (s *survey) storeCorrections() error {
	for _, l := range s.layers {
		for _, key := range slices.Backward(slices.Sorted(maps.Keys(l.corrected))) { // names first
			change := l.e.table.Remove
			if text := l.corrected[key]; text != "" {
				change = func(key string) error { return l.e.table.Set(key, text) }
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
	before  stamp          // then
	written bool           // the job may have written to it since
	last    access.Verdict // how the job left it
	shared  bool           // others wrote to it between the job's writes
	inPlace bool           // it was open at an epoch, and not for appending
}

// closed reports whether last.Left is known.
func (h *history) closed() bool {
	return (h.last.State == access.Closed || h.last.State == access.Own) && !h.last.Raced
}

func (s *survey) history(id fileID) (h history) {
	unknown := access.Verdict{State: access.Unknown}
	for _, l := range s.layers {
		a, noted := l.index.inodes[id]
		hold, held := l.holdings[id]
		h.inPlace = h.inPlace || held && !hold.appends
		// A node that missed this epoch, of an abandoned checkpoint, writes on without a record here.
		unseen := h.last.State == access.Unknown || h.last.State == access.Open && !held
		switch {
		case noted && !h.old && !h.written:
			h.old, h.before, h.last = true, a.stamp(), access.Verdict{State: access.Closed, Left: a.stamp()}
		case noted && h.closed() && s.v.differ(h.last.Left, a.stamp()):
			h.shared = h.shared || s.tracked
		}
		if _, ok := l.shared[id]; ok && !unseen && l.tracks {
			h.shared = true
		}
		if now := l.accesses[id]; now.State != access.None && (noted || hold.path == "") {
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
		hold, held := l.holdings[f.id]
		if held && !hold.appends {
			return false
		}
		if was == 0 && l.index.inodes[f.id].stamp() == h.before {
			if was = l.ends[f.id]; i == 0 && hold.stamp == h.before {
				was = cmp.Or(was, hold.ends)
			}
		}
		// These are made before a change in place.
		if slices.ContainsFunc([]string{blocks, samples, losses}, func(kind string) bool { return l.e.has(record(kind, f.id)) }) {
			return false
		}
		if l.e.has(record(contents, f.id)) {
			now := endsOf(in(l.e.dir.fd, record(contents, f.id)), h.before.Size)
			return was != 0 && now != 0 && now != was
		}
	}
	if was != 0 && f.stamp().Size >= h.before.Size {
		now := endsOf(f.path, h.before.Size)
		return now != 0 && now != was
	}
	return f.stamp().Size < h.before.Size
}

// kept lists the files that the job has written and then removed. Their paths are those in a journal.
func (s *survey) kept() (all []located) {
	for _, l := range s.layers {
		for id := range l.accesses {
			for _, holder := range s.layers {
				if _, here := s.present[id]; here || !l.index.inodes[id].is(unix.S_IFREG) {
					break
				}
				if f, err := s.v.lookFresh(holder.e.dir.fd, record(files, id)); err == nil && f.id == id {
					all = append(all, located{f, in(holder.e.dir.fd, record(files, id))})
				}
			}
		}
	}
	return all
}

// missing returns the former paths of the files that somebody else has taken from their names.
func (s *survey) missing() map[fileID]string {
	paths := map[fileID]string{}
	if !s.tracked {
		return paths
	}
	for _, l := range s.layers {
		for dir, in := range l.index.names {
			for name, id := range in {
				if _, here := s.present[id]; !here && l.index.inodes[id].is(unix.S_IFREG) && !s.removedByJob(id) {
					at, walked := s.dirs[dir]
					if !walked {
						at = l.index.pathOf(dir)
					}
					paths[id] = path.Join(at, name)
				}
			}
		}
	}
	maps.DeleteFunc(paths, func(_ fileID, p string) bool { return !s.v.covers(p) })
	return paths
}

func (s *survey) removedByJob(id fileID) bool {
	for _, l := range s.layers {
		if kept, err := look(l.e.dir.fd, record(files, id)); err != nil || kept.id != nothing || l.e.has(record(unlinked, id)) {
			return true
		}
	}
	return slices.ContainsFunc([]string{gone, left}, func(kind string) bool {
		f, err := look(s.v.place.fd, record(kind, id))
		return err != nil || f.id != nothing
	})
}
