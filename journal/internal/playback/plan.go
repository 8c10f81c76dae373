package playback

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// plan says what a playback may do to each file. It is made before the first of them changes.
type plan struct {
	on       job.OnConflict
	store    aside.Store
	writers  map[vfs.ID]aside.Writer // Unknown for those that it lacks
	paths    map[vfs.ID]string       // where the user saw the files last
	makers   map[vfs.ID]aside.Writer // as in survey
	users    otherUsers
	followed []string // the directories outside of Config.Dirs that have records
	notes    []job.Note
	link     func() // makes the store known
	blind    bool   // a restart cannot look for conflicts, so it names all that it sets aside
}

func (r Rollback) plan(ctx context.Context, to job.Epoch, on job.OnConflict) (*plan, error) {
	pl := &plan{
		on:    on,
		store: *r.v.AsideStore(),
		link:  sync.OnceFunc(r.linkAside),
		paths: map[vfs.ID]string{},
	}
	if on == job.ConflictSetAside {
		if err := pl.restoreStop(ctx, r, to); err != nil {
			return nil, err
		}
	}
	s, err := r.survey(ctx, to)
	if err != nil {
		return nil, err
	}
	defer s.close()
	pl.makers, pl.users, pl.writers = s.makers, s.users, s.findWriters(on)
	pl.blind = on != job.ConflictLeave && !s.tracked
	if err := s.storeCorrections(); err != nil {
		return nil, err
	}
	pl.followed = slices.DeleteFunc(slices.Sorted(maps.Values(s.dirs)), r.v.InRoots)
	for id, f := range s.present {
		pl.paths[id] = f.path
	}
	found := s.conflicts()
	adopted, err := s.adoptRestored()
	if err == nil && !adopted {
		adopted, err = s.adoptRecreated(found)
	}
	if err != nil {
		return nil, err
	}
	if adopted {
		return r.plan(ctx, to, on)
	}
	if err := s.acceptPermissions(); err != nil {
		return nil, fmt.Errorf("keep the permissions that others have set: %w", err)
	}
	for _, c := range found {
		if err := pl.resolve(s, c); err != nil {
			return nil, fmt.Errorf("%s: %w", c.Path, err)
		}
	}
	pl.nameWithdrawn(s, found)
	return pl, estimator{survey: s, writers: pl.writers}.check()
}

// findWriters says whose data a playback discards from each file, unless the file has a conflict.
func (s *survey) findWriters(on job.OnConflict) map[vfs.ID]aside.Writer {
	writers := map[vfs.ID]aside.Writer{}
	for id, f := range s.present {
		last := s.history(id).last
		own := last.State == access.Own && last.Left == f.Stamp() && f.Last() // opens under another name are not seen
		// Playback names the files whose records turn out to be incomplete.
		facts := planner.File{Written: true, Saved: true, Sole: own, Others: filever.Same}
		if writers[id] = planner.Decide(facts, on).Writer; !facts.Sole && s.editedAfterMove(f) {
			writers[id] = aside.Overruled
		}
	}
	return writers
}

// resolve has one conflict decided, and records the decision for a playback that has to start over.
func (pl *plan) resolve(s *survey, c conflict) error {
	if s.resetToStart(c.id) {
		pl.writers[c.id] = aside.Other
		return s.accept(c.id)
	}
	_, touched := s.present[c.id]
	facts := c.facts()
	facts.Saved = touched && s.canRestore(c)
	d := planner.Decide(facts, pl.on)
	switch pl.writers[c.id] = d.Writer; {
	case d.Action == planner.RollBack:
		return s.dropRecords(c.id, store.Shared)
	case c.What == planner.WasRemoved && c.written:
		return nil // playback makes it again, and reports where it finds the original
	}
	note := planner.NoteOfConflict(c.Conflict, d.Action)
	if d.Copy {
		copied, err := store.CopyChanged(&pl.store, c.Path, pl.on == job.ConflictSetAside)
		if err != nil {
			return err
		}
		note.Text += copied
		pl.link()
	}
	if d.Action != planner.Ignore {
		pl.notes = append(pl.notes, note)
	}
	if !c.written {
		return s.accept(c.id)
	}
	s.layers[0].e.MarkShared(c.id, c.Path)
	return nil
}

// canRestore reports whether the journals hold enough to undo a change by others.
func (s *survey) canRestore(c conflict) bool {
	if h := s.history(c.id); !h.old || c.What == planner.WasAppended {
		return true
	}
	return slices.ContainsFunc(s.layers, func(l *layer) bool { return l.e.HasAll(c.id) })
}

// accept makes a file that the job has not changed count as that of the epochs, as it is now.
func (s *survey) accept(id vfs.ID) error {
	f, touched := s.present[id]
	if !touched {
		return nil
	}
	for _, l := range s.layers {
		a, noted := l.index.Inodes[id]
		if !noted {
			continue
		}
		if err := l.e.Table.Set(store.Record(store.Inodes, id), a.With(f.Stamp()).String()); err != nil {
			return err
		}
	}
	if err := s.dropRecords(id, store.Contents, store.Blocks, store.Samples, store.Shared); err != nil || !s.history(id).inPlace {
		return err
	}
	// The job's descriptor writes to it unannounced.
	parent, name := path.Split(f.path)
	dir, err := vfs.OpenParent(unix.AT_FDCWD, parent)
	if err != nil {
		return err
	}
	defer dir.Close()
	dir.IDs = s.v.IDs
	return s.layers[0].e.KeepContents(&vfs.Entry{Dir: dir, Name: name, File: f.File})
}

func (s *survey) dropRecords(id vfs.ID, kinds ...string) error {
	for _, l := range s.layers {
		for _, kind := range kinds {
			if err := l.e.Table.Remove(store.Record(kind, id)); err != nil {
				return err
			}
		}
	}
	return nil
}

// restoreStop sets aside what others have put in the place of the job's files since it stopped, and brings
// those back, as far as they were copied.
func (pl *plan) restoreStop(ctx context.Context, r Rollback, to job.Epoch) error {
	s, err := r.survey(ctx, to)
	if err != nil {
		return err
	}
	defer s.close()
	found := s.conflicts()
	for _, was := range s.stop.Files {
		name := string(was.Path)
		if !was.Copied || !slices.ContainsFunc(found, func(c conflict) bool { return c.Path == name && c.stopped && c.facts().Conflicts() }) {
			continue
		}
		if err := pl.restoreStopped(s, was); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (pl *plan) restoreStopped(s *survey, was stoppedFile) error {
	name := string(was.Path)
	text, ok := was.copy(s.v)
	now, what := was.compare(s.v)
	if !ok || what != planner.WasRemoved && !now.Is(unix.S_IFREG) {
		return nil // it stays a conflict
	}
	// The contents go into a new file: the changed one may have other names.
	if what != planner.WasRemoved {
		err := pl.apply(aside.Change{Path: name, Removes: true, Writer: aside.Overruled, Do: func() error { return os.Remove(name) }})
		if err != nil {
			return err
		}
	}
	if err := os.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	f, err := s.v.Disk.Create(unix.AT_FDCWD, name, unix.O_EXCL)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, unix.NsecToTimespec(was.Stamp.Mtime)}
	if err = errors.Join(err, f.Close(), unix.Chmod(name, was.Mode), unix.UtimesNano(name, times)); err != nil {
		return err
	}
	id, _, err := s.v.At(unix.AT_FDCWD).Identify(name)
	if err != nil {
		return err
	}
	for _, l := range s.layers { // the new file lacks the group and the extended attributes
		if l.e.Has(store.Record(store.Inodes, was.ID)) {
			l.e.MarkChmod(was.ID)
		}
	}
	return errors.Join(s.dropRecords(was.ID, store.Shared), s.v.TakeOver(was.ID, id))
}

// apply makes a change that discards data, and keeps what the user has to hear of it.
func (pl *plan) apply(c aside.Change) error {
	out, err := pl.store.Apply(c)
	if out.Item != nil {
		pl.link()
	}
	if out.Item != nil && c.Writer == aside.Overruled {
		pl.notes = append(pl.notes, job.Notef(job.NoteInfo, "the changed %s was set aside as %s; `lam aside restore %s %[2]s` gets it back", c.Path, out.Item.ID, path.Dir(pl.store.Dir)))
	} else if out.Item != nil && pl.blind {
		pl.notes = append(pl.notes, job.Notef(job.NoteInfo, "what %s got after the checkpoint was set aside as %s; if it was not the job's, `lam aside restore %s %[2]s` gets it back", c.Path, out.Item.ID, path.Dir(pl.store.Dir)))
	}
	return err
}

// linkAside makes the store of a followed tree known beside the first journal, as it outlives the links to that tree.
func (r Rollback) linkAside() {
	if store := r.v.AsideStore().Dir; len(r.v.Roots) == 0 && len(r.all) > 0 {
		_ = os.Symlink(store, r.all[0].AsideStore().Dir+"."+vfs.Digest(store)) // else lam aside finds it from its directory
	}
}
