package rollback

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
)

// filePlan joins the plan for the descriptions with the objects of the epoch.
type filePlan struct {
	*fdtable.Plan
	snap  *snapshot.Snapshot
	ours  *process.Descriptions
	made  map[int]bool // objects that were made anew, with their contents
	notes []job.Note   // what is not as it was

	uses   []snapshot.Uses          // by object
	byFile map[fdkind.FileKey][]int // indexes into Descs, once all files have their final identity
}

// epoch returns the descriptors of the snapshot, and those of its processes that are alive.
func (rb *Rollback) epoch() *fdkind.Epoch {
	e := &fdkind.Epoch{Descs: rb.snap.Shared.Descriptions, Root: rb.snap.Root(), Files: rb.cfg.Files}
	e.WillBeBack = func(path string) bool { return rb.fromImage(path) || rb.cfg.Undo != nil && rb.undone(path) }
	e.Settled = func(path string) bool { return rb.guard().Settles(path, rb.undone(path)) }
	for _, c := range rb.snap.Procs {
		if q := rb.group.Known(c.PID); q != nil {
			e.Procs = append(e.Procs, &fdkind.Process{Rank: c.Rank, PID: c.PID, Frozen: q.Frozen, Image: &c.Image})
		}
	}
	return e
}

// undone reports whether the file at path was restored by the caller (Config.Undone), or is a scratch file.
func (rb *Rollback) undone(path string) bool {
	return rb.fromImage(path) || rb.cfg.Undone != nil && rb.cfg.Undone(path)
}

func (rb *Rollback) guard() *process.Guard {
	var g process.Guard
	if rb.cfg.Guard != nil {
		g = rb.cfg.Guard()
	}
	return &g
}

// planFiles matches the descriptions of the epoch with live ones.
func (rb *Rollback) planFiles(live *fdtable.Table) *filePlan {
	pl := &filePlan{snap: rb.snap, made: map[int]bool{}, uses: rb.snap.IndexUses()}
	pl.ours = &process.Descriptions{
		Undone: rb.undone, NowIs: rb.snap.NowIs, Object: pl.openObjectOf, Note: pl.note, Permit: rb.cfg.Permit, Guard: *rb.guard(),
		Abstract: rb.cfg.Abstract,
	}
	pl.Plan = live.Plan(rb.epoch(), pl.ours, pl.keeps)
	kept := map[string]bool{}
	for path := range rb.places {
		kept[path] = rb.fromImage(path)
	}
	for _, o := range rb.snap.Objects {
		kept[o.Name] = true
	}
	pl.NoteSince(kept)
	return pl
}

// note records a difference that the rollback leaves, once.
func (pl *filePlan) note(n job.Note) {
	if !slices.Contains(pl.notes, n) {
		pl.notes = append(pl.notes, n)
	}
}

// keeps reports whether a live file can be reset to its state at the epoch. The file of a kept object
// must still have its name, because contents are restored by name. Seals cannot be removed.
func (pl *filePlan) keeps(want *image.Description, o *fdkind.Descriptor) bool {
	x := pl.snap.Objects[want.Object-1]
	switch x.Kind {
	case image.ObjectMapped:
		return object.Leads(procfs.Root(o.P.PID), want.Path, &o.Stat)
	case image.ObjectMemfd:
		fd, err := unix.Open(o.Path(), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return false // making it anew reports the error
		}
		defer func() { _ = unix.Close(fd) }() // read only
		seals, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0)
		return err == nil && seals&^x.Seals == 0
	}
	return true
}

// openObjectOf reopens a memfd or deleted file that a process still has, or recreates it with its contents.
func (pl *filePlan) openObjectOf(id int) (_ int, err error) {
	d := &pl.Descs[id-1]
	w, sys := d.Want, pl.ours.Sys
	for _, i := range pl.uses[w.Object].Descs {
		if pl.ours.Has(i + 1) {
			return sys.Reopen(pl.ours.FD(i+1), w.Flags&process.FixedFlags)
		}
	}
	o := pl.snap.Objects[w.Object-1]
	fd, err := pl.makeObject(d, o)
	if err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	if err := o.RollBackFile(context.Background(), fd, pl.ours); err != nil {
		return -1, err
	}
	if err := process.Seal(fd, &o.Object); err != nil {
		return -1, err
	}
	pl.made[w.Object] = true
	for _, i := range pl.uses[w.Object].Descs { // the next rollback finds it
		if x := &pl.snap.Shared.Descriptions[i]; x.File != nil {
			if err := pl.snap.NowIs(x, procfs.OwnFD(fd)); err != nil {
				return -1, err
			}
		}
	}
	return sys.Reopen(fd, w.Flags&(process.FixedFlags|unix.O_APPEND))
}

// makeObject returns the file that has the name of an object, if that is the
// one of the epoch, and else a new one.
func (pl *filePlan) makeObject(d *fdkind.Planned, o *object.Object) (int, error) {
	if o.Kind == image.ObjectShm || o.Kind == image.ObjectMapped {
		fd, err := process.OpenSame(procfs.Root(d.Holder), d.Want.File, unix.O_RDWR|unix.O_NONBLOCK)
		kept := o.Kind == image.ObjectMapped && pl.ours.Files == job.FilesSave // its contents go where the name leads
		if !errors.Is(err, unix.ENOENT) && !(kept && errors.Is(err, process.ErrReplaced)) {
			return fd, err
		}
	}
	if len(pl.uses[d.Want.Object].Maps) > 0 {
		return -1, errors.New("it was closed since the epoch, while it is mapped")
	}
	return process.MakeObject(procfs.Root(d.Holder), &o.Object)
}

// isMapped reports whether a process of the epoch had the object mapped.
func isMapped(s *snapshot.Snapshot, id int) bool {
	return slices.ContainsFunc(s.Procs, func(c *snapshot.Process) bool {
		return slices.ContainsFunc(c.Image.Maps, func(v image.Mapping) bool { return v.Object == id })
	})
}

// holds reports whether a process of the epoch had the object open or mapped.
func holds(s *snapshot.Snapshot, id int) bool {
	return isMapped(s, id) || slices.ContainsFunc(s.Shared.Descriptions, func(d image.Description) bool { return d.Object == id })
}
