package playback

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// conflict is evidence that somebody else has changed a file of the job.
type conflict struct {
	job.Conflict
	id      vfs.ID // of the file that was changed or removed, or that has taken the name
	written bool   // the job has changed it since the epoch, too
	stopped bool   // it may have happened after the job had stopped
	exempt  bool   // the user has exempted it for this restart
	open    planner.Open
	inPlace bool // the job's descriptor does not append
}

// facts describes the file for the planner, except for what is saved of it.
func (c conflict) facts() planner.File {
	f := planner.File{Written: c.written, Others: filever.Changed, Stopped: c.stopped, Tolerated: c.exempt, Open: c.open, AtRisk: c.stopped && c.inPlace}
	switch c.What {
	case planner.WasAppended:
		f.Others = filever.Appended
	case planner.WasRemoved:
		f.Others = filever.Gone
	}
	return f
}

// isReplacedOutput reports whether output that the job had open has left its name to another file. A recovery goes on
// with that file, and names it.
func (c conflict) isReplacedOutput() bool {
	return c.open == planner.WriteOnly && c.What == planner.WasRemoved && unix.Access(c.Path, unix.W_OK) == nil
}

// Conflicts lists the files that keep the job from being restarted at an epoch. It changes no file.
func (r Rollback) Conflicts(ctx context.Context, to job.Epoch) (all []job.Conflict, err error) {
	s, err := r.survey(ctx, to)
	if err != nil {
		return nil, err
	}
	found := s.conflicts()
	s.close()
	unattended := r.v.IsUnattended()
	for _, c := range found {
		if c.facts().Refuses(unattended) && !r.v.IsPlaying() && !(unattended && c.isReplacedOutput()) {
			all = append(all, c.Conflict)
		}
	}
	return all, nil
}

// conflicts gathers all evidence of other writers, ordered by path.
func (s *survey) conflicts() []conflict {
	found := map[vfs.ID]conflict{}
	add := func(id vfs.ID, path, what string, written bool) {
		found[id] = conflict{Conflict: job.Conflict{Path: path, What: what}, id: id, written: written}
	}
	for i, l := range s.layers {
		for id, path := range l.shared {
			if _, here := s.present[id]; !here && s.history(id).shared {
				add(id, path, planner.WasChanged, true)
			}
		}
		for id, hold := range l.holdings {
			if s.changedUnwritten(i, id) {
				found[id] = conflict{Conflict: job.Conflict{Path: hold.Path, What: planner.WasChanged}, id: id, written: i > 0 && s.history(id).written, stopped: true}
			}
		}
	}
	neighbours := sync.OnceValue(s.v.Neighbours.Journals)
	for id, f := range s.present {
		switch h := s.history(id); {
		case !s.v.Covers(f.path), h.old && h.before == f.Stamp():
		case !h.old && !h.written:
			// A node may have died between an open and its record; and what replaced a file that was
			// given up outlives a playback.
			if f.Stat.Size > 0 && vfs.IsEmpty(s.v.Place.FD, store.Gone) {
				add(id, f.path, planner.WasReplaced, true)
			}
		case h.shared, h.closed() && s.v.Differ(h.last.Left, f.Stamp()), s.rewritten(f, h), s.outlived(f):
			add(id, f.path, planner.WasChanged, h.written)
			if c := found[id]; h.inPlace && !h.written { // the job would go on to write into it
				c.stopped = true
				found[id] = c
			}
		case h.last.State != access.Own && s.v.Neighbours.Wrote(neighbours(), id, h.before.Size):
			add(id, f.path, planner.WasChanged, h.written)
		}
	}
	for _, f := range s.kept() {
		if h := s.history(f.ID); h.written && (h.closed() && s.v.Differ(h.last.Left, f.Stamp()) || s.rewritten(f, h)) {
			first := slices.IndexFunc(s.layers, func(l *layer) bool { return l.index.Inodes[f.ID].Mode != 0 })
			add(f.ID, s.layers[first].index.PathOf(f.ID), planner.WasChanged, true)
		}
	}
	for id, path := range s.missing() {
		add(id, path, planner.WasRemoved, true)
	}
	s.compareWithStop(found)
	for id, c := range found {
		if hold, held := s.holding(id); held && c.open == planner.Closed {
			found[id] = c.heldAs(hold)
		}
	}
	// A restart may exempt files that have records. One that is gone needs no protection either.
	maps.DeleteFunc(found, func(_ vfs.ID, c conflict) bool {
		return c.What == planner.WasRemoved && job.Exempt(c.Path, s.v.Exempt) || s.v.IsCache(c.Path) || s.hasNothingToLose(c.id)
	})
	return slices.SortedFunc(maps.Values(found), func(a, b conflict) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(b.What, a.What))
	})
}

// holding returns how the job had a file open for writing at the epoch that it returns to.
func (s *survey) holding(id vfs.ID) (hold store.Holding, held bool) {
	if len(s.layers) > 0 {
		hold, held = s.layers[0].holdings[id]
	}
	return hold, held
}

func (c conflict) heldAs(hold store.Holding) conflict {
	if c.open, c.inPlace = planner.ReadWrite, !hold.Appends; hold.WriteOnly {
		c.open = planner.WriteOnly
	}
	return c
}

// hasNothingToLose reports whether a file is empty, and was so before or is another job's lock. Jobs that share a lock file
// all open it for writing.
func (s *survey) hasNothingToLose(id vfs.ID) bool {
	f, here := s.present[id]
	if !here || f.Stat.Size > 0 {
		return false
	}
	if h := s.history(id); h.old {
		return h.before.Size == 0
	}
	return s.users.use(f.path, f.File)
}

// changedUnwritten reports whether a file has changed that the job had open for update at the epoch of layer i,
// and has not written since.
func (s *survey) changedUnwritten(i int, id vfs.ID) bool {
	hold := s.layers[i].holdings[id]
	for n, l := range s.layers {
		// Where several nodes wrote it before, one of them may have missed that epoch.
		if _, noted := l.index.Inodes[id]; hold.Path == "" || n >= i && noted || n < i && l.accesses[id].State == access.Unknown {
			return false
		}
	}
	f, err := s.v.LookFresh(unix.AT_FDCWD, hold.Path)
	return err == nil && f.ID == id && s.v.Differ(hold.Stamp, s.asLeft(f).Stamp())
}

// compareWithStop adds what has happened since the job stopped.
func (s *survey) compareWithStop(found map[vfs.ID]conflict) {
	for _, was := range s.stop.Files {
		h := s.history(was.ID)
		hold, held := s.holding(was.ID)
		exempt := job.Exempt(string(was.Path), s.v.Exempt)
		if !held && (exempt || !h.old && !h.written) { // the rollback need not touch it
			continue
		}
		now, what := was.compare(s.v)
		if what == "" || what == planner.WasRemoved && s.imaged[string(was.Path)] {
			continue
		}
		_, touched := s.present[now.ID]
		c := conflict{Conflict: job.Conflict{Path: string(was.Path), What: what}, id: now.ID, stopped: true, exempt: exempt}
		switch what {
		case planner.WasRemoved:
			c.id, c.written = was.ID, h.old
			if !h.old && h.written && s.tracked { // the job creates it again
				continue
			}
		case planner.WasReplaced:
			c.written = touched
		default:
			c.written = touched && h.written && (!h.old || h.before != was.Stamp)
			if h.inPlace { // the job would write over what was added
				c.What = planner.WasChanged
			}
		}
		if held {
			c = c.heldAs(hold)
		}
		found[c.id] = c
	}
}
