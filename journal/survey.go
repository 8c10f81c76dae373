package journal

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// survey is what the journals from an epoch on say about the job's files, and how those are now. Taking
// it changes no file.
type survey struct {
	v       *volume
	layers  []*layer // oldest first
	present map[fileID]located
	dirs    map[fileID]string // paths of the directories that were walked
	tracked bool              // every write access of the job has a record
	alive   time.Time         // the last heartbeat
	stop    stopRecord
}

// located is a regular file at a name that the job has touched.
type located struct {
	file
	path string
}

// layer is the journal of one epoch, with its records read.
type layer struct {
	*player
	accesses map[fileID]access
	holdings map[fileID]holding
	shared   map[fileID]string
	chmods   map[fileID]bool
}

// survey reads the journals from an epoch on. The caller closes the result.
func (v *volume) survey(ctx context.Context, from job.Epoch) (*survey, error) {
	s := &survey{v: v, present: map[fileID]located{}, dirs: map[fileID]string{}, tracked: !v.isPlaying() && v.hasWrittenLog()}
	beat, err := fresh(v.place.fd, counter)
	s.alive, s.tracked = time.Unix(beat.Mtime.Sec, 0), s.tracked && err == nil
	if s.stop, err = v.readStop(); err != nil {
		return nil, err
	}
	all, err := v.epochs()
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
	l := &layer{&player{ctx: ctx, e: e, disk: s.v.j.disk}, map[fileID]access{}, map[fileID]holding{}, map[fileID]string{}, map[fileID]bool{}}
	s.layers = append(s.layers, l)
	if err := l.load(); err != nil {
		return err
	}
	s.tracked = s.tracked && l.whole && e.tracks()
	for kind, each := range map[string]func(fileID, string){
		accesses: func(id fileID, text string) {
			if l.accesses[id] = parseAccess(text); l.accesses[id].state == accessSeveral { // nobody sees all closes
				l.accesses[id] = access{state: accessUnknown}
			}
		},
		holdings: func(id fileID, text string) { l.holdings[id] = parseHolding(text) },
		shared:   func(id fileID, text string) { l.shared[id] = text },
		chmods:   func(id fileID, _ string) { l.chmods[id] = true },
	} {
		err := l.records(kind, func(id, text string) error { each(fileID(id), text); return nil })
		if vanished(err) { // the journal of an earlier release
			s.tracked = false
		} else if err != nil {
			return err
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
		touched = slices.AppendSeq(touched, maps.Keys(l.names[d.id]))
		created, err := list(l.e.dir.fd, record(made, d.id))
		if err != nil && !vanished(err) {
			return err
		}
		for _, name := range created {
			touched = append(touched, veil(name))
		}
	}
	slices.Sort(touched)
	for _, name := range slices.Compact(touched) {
		f, err := s.v.lookFresh(d.fd, name)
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

// history is what the journals know of one file.
type history struct {
	old     bool   // it was there before the job first touched it
	before  stamp  // then
	written bool   // the job may have written to it since
	last    access // how the job left it
	shared  bool   // others wrote to it between the job's writes
	inPlace bool   // it was open at an epoch, and not for appending
}

func (s *survey) history(id fileID) (h history) {
	for _, l := range s.layers {
		a, noted := l.inodes[id]
		hold, held := l.holdings[id]
		h.inPlace = h.inPlace || held && !hold.appends
		// A node that missed this epoch, of an abandoned checkpoint, writes on without a record here.
		unseen := h.last.state == accessUnknown || h.last.state == accessOpen && !held
		switch {
		case noted && !h.old && !h.written:
			h.old, h.before, h.last = true, a.stamp(), access{accessClosed, a.stamp()}
		case noted && h.last.closed() && s.v.differ(h.last.stamp, a.stamp()):
			h.shared = h.shared || s.tracked
		}
		if _, ok := l.shared[id]; ok && !unseen && l.e.tracks() {
			h.shared = true
		}
		if now, ok := l.accesses[id]; ok && (noted || hold.path == "") {
			h.written, h.last = true, now
		}
		if unseen {
			h.last = access{state: accessUnknown}
		}
	}
	if !s.tracked {
		h.written, h.last = true, access{state: accessUnknown}
	}
	return h
}

// missing returns the former paths of the files that somebody else has taken from their names.
func (s *survey) missing() map[fileID]string {
	paths := map[fileID]string{}
	if !s.tracked {
		return paths
	}
	for _, l := range s.layers {
		for dir, in := range l.names {
			for name, id := range in {
				if _, here := s.present[id]; !here && l.inodes[id].is(unix.S_IFREG) && !s.removedByJob(id) {
					at, walked := s.dirs[dir]
					if !walked {
						at = l.pathOf(dir)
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
	for _, kind := range []string{gone, left} {
		if f, err := look(s.v.place.fd, record(kind, id)); err != nil || f.id != nothing {
			return true
		}
	}
	return slices.ContainsFunc(s.layers, func(l *layer) bool {
		return l.e.has(record(files, id)) || l.e.has(record(unlinked, id))
	})
}
