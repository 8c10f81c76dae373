package journal

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/filever"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/planner"
)

// conflict is evidence that somebody else has changed a file of the job.
type conflict struct {
	job.Conflict
	id      fileID // of the file that was changed or removed, or that has taken the name
	written bool   // the job has changed it since the epoch, too
	stopped bool   // it may have happened after the job had stopped
}

// facts describes the file for the planner, except for what is saved of it.
func (c conflict) facts() planner.File {
	f := planner.File{Written: c.written, Others: filever.Changed, Stopped: c.stopped}
	switch c.What {
	case wasAppended:
		f.Others = filever.Appended
	case wasRemoved:
		f.Others = filever.Gone
	}
	return f
}

// conflicts lists the files that keep the job from being restarted at an epoch. It changes no file.
func (r rollback) conflicts(ctx context.Context, to job.Epoch) (all []job.Conflict, err error) {
	s, err := r.survey(ctx, to)
	if err != nil {
		return nil, err
	}
	found := s.conflicts()
	s.close()
	for _, c := range found {
		if c.facts().Refuses() && !r.v.isPlaying() {
			all = append(all, c.Conflict)
		}
	}
	return all, nil
}

// conflicts gathers all evidence of other writers, ordered by path.
func (s *survey) conflicts() []conflict {
	found := map[fileID]conflict{}
	add := func(id fileID, path, what string, written bool) {
		found[id] = conflict{Conflict: job.Conflict{Path: path, What: what}, id: id, written: written}
	}
	for i, l := range s.layers {
		for id, path := range l.shared {
			if _, here := s.present[id]; !here && s.history(id).shared {
				add(id, path, wasChanged, true)
			}
		}
		for id, hold := range l.holdings {
			if s.changedUnwritten(i, id) {
				found[id] = conflict{job.Conflict{Path: hold.path, What: wasChanged}, id, i > 0 && s.history(id).written, true}
			}
		}
	}
	neighbours := sync.OnceValue(s.v.neighbours.journals)
	for id, f := range s.present {
		switch h := s.history(id); {
		case !s.v.covers(f.path), h.old && h.before == f.stamp():
		case !h.old && !h.written:
			// A node may have died between an open and its record; and what replaced a file that was
			// given up outlives a playback.
			if f.st.Size > 0 && isEmpty(s.v.place.fd, gone) {
				add(id, f.path, wasReplaced, true)
			}
		case h.shared, h.closed() && s.v.differ(h.last.Left, f.stamp()), s.rewritten(f, h), s.outlived(f):
			add(id, f.path, wasChanged, h.written)
			if c := found[id]; h.inPlace && !h.written { // the job would go on to write into it
				c.stopped = true
				found[id] = c
			}
		case h.last.State != access.Own && s.v.neighbours.wrote(neighbours(), id, h.before.Size):
			add(id, f.path, wasChanged, h.written)
		}
	}
	for _, f := range s.kept() {
		if h := s.history(f.id); h.written && (h.closed() && s.v.differ(h.last.Left, f.stamp()) || s.rewritten(f, h)) {
			first := slices.IndexFunc(s.layers, func(l *layer) bool { return l.index.inodes[f.id].mode != 0 })
			add(f.id, s.layers[first].index.pathOf(f.id), wasChanged, true)
		}
	}
	for id, path := range s.missing() {
		add(id, path, wasRemoved, true)
	}
	s.compareWithStop(found)
	// A restart may exempt files that have records. One that is gone needs no protection either.
	maps.DeleteFunc(found, func(_ fileID, c conflict) bool {
		return c.What == wasRemoved && job.Exempt(c.Path, s.v.exempt) || s.v.isCache(c.Path)
	})
	return slices.SortedFunc(maps.Values(found), func(a, b conflict) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(b.What, a.What))
	})
}

// changedUnwritten reports whether a file has changed that the job had open for update at the epoch of layer i,
// and has not written since.
func (s *survey) changedUnwritten(i int, id fileID) bool {
	hold := s.layers[i].holdings[id]
	for n, l := range s.layers {
		// Where several nodes wrote it before, one of them may have missed that epoch.
		if _, noted := l.index.inodes[id]; hold.path == "" || n >= i && noted || n < i && l.accesses[id].State == access.Unknown {
			return false
		}
	}
	f, err := s.v.lookFresh(unix.AT_FDCWD, hold.path)
	return err == nil && f.id == id && s.v.differ(hold.stamp, s.asLeft(f).stamp())
}

// compareWithStop adds what has happened since the job stopped.
func (s *survey) compareWithStop(found map[fileID]conflict) {
	for _, was := range s.stop.Files {
		now, what := was.compare(s.v)
		if what == "" || what == wasRemoved && s.imaged[string(was.Path)] {
			continue
		}
		h := s.history(was.ID)
		_, touched := s.present[now.id]
		c := conflict{Conflict: job.Conflict{Path: string(was.Path), What: what}, id: now.id, stopped: true}
		switch what {
		case wasRemoved:
			c.id, c.written = was.ID, h.old
			if !h.old && h.written && s.tracked { // the job creates it again
				continue
			}
		case wasReplaced:
			c.written = touched
		default:
			c.written = touched && h.written && (!h.old || h.before != was.Stamp)
			if h.inPlace { // the job would write over what was added
				c.What = wasChanged
			}
		}
		found[c.id] = c
	}
}
