package rollback

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
)

// rollBackObjects puts shared memory, deleted files and kept files back. When one
// cannot be put back, the ranks that had it are lost.
func (rb *Rollback) rollBackObjects(ctx context.Context, pl *filePlan) error {
	pl.byFile = map[fdkind.FileKey][]int{}
	for i, d := range pl.Descs {
		if f := d.Want.File; f != nil {
			key := fdkind.FileKey{Dev: f.Dev, Ino: f.Ino}
			pl.byFile[key] = append(pl.byFile[key], i)
		}
	}
	for i, o := range rb.snap.Objects {
		var err error
		ranks := rb.users(pl.uses[i+1])
		switch {
		case o.Kind == image.ObjectAbsent:
			err = process.MoveAway(rb.snap.Root(), o.Name, pl.note)
		case pl.made[i+1]: // with its contents
		case rb.snap.Executable(i+1) != nil:
		case syspath.OfNameService(o.Name): // only the service writes to its cache
		case len(ranks) > 0 || o.Kind == image.ObjectSysV:
			err = rb.rollBackHeld(ctx, pl, i+1)
		case o.Kind == image.ObjectSpare && rb.cfg.Own.Contain(o.Name):
			if err := rb.rollBackHeld(ctx, pl, i+1); err != nil {
				rb.lost.all(rb.snap, fmt.Errorf("%s: %w", o.Name, err))
			}
		case o.Kind == image.ObjectMapped && rb.cfg.Files == job.FilesSave:
			err = rb.rollBackKept(ctx, pl, o)
		}
		if err = errors.Join(err, pl.ours.Trim()); err == nil {
			continue
		}
		if err = fmt.Errorf("%s %s: %w", o.Kind, o.Name, err); len(ranks) == 0 {
			return err
		}
		for _, r := range ranks {
			rb.lost.add(r, err)
		}
	}
	return nil
}

// users returns the ranks that had the object at the epoch and are not lost.
func (rb *Rollback) users(of snapshot.Uses) (out []job.Rank) {
	for _, j := range rb.jobs {
		if !slices.Contains(out, j.c.Rank) && slices.Contains(of.Procs, j.c) && !rb.lost.has(j.c.Rank) {
			out = append(out, j.c.Rank)
		}
	}
	return out
}

// rollBackHeld puts an object back that ranks have open or mapped.
func (rb *Rollback) rollBackHeld(ctx context.Context, pl *filePlan, id int) error {
	a, err := pl.openObject(id)
	if err == nil && a == nil {
		a, err = rb.snap.OpenClosed(ctx, id, pl.uses[id].Maps, rb.lost.has)
	}
	if err != nil {
		return err
	}
	defer a.Close()
	return pl.snap.Objects[id-1].RollBack(ctx, a, pl.ours, rb.pool.Workers(1))
}

// openObject finds a way to write to object id through the descriptions that
// came back; nil when none is of it.
func (pl *filePlan) openObject(id int) (*object.Access, error) {
	last := -1
	for _, i := range pl.byFile[pl.snap.Objects[id-1].Key] {
		d := &pl.Descs[i]
		if !pl.ours.Has(i + 1) {
			continue
		}
		ours := pl.ours.FD(i + 1)
		if fd, err := pl.ours.Sys.Reopen(ours, unix.O_RDWR); err == nil {
			return object.FromFD(fd), nil
		}
		if d.Want.Flags&unix.O_PATH == 0 && d.Want.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			return object.Borrow(ours) // its mode does not let us, but the program may write
		}
		last = ours
	}
	if last < 0 {
		return nil, nil //nolint:nilnil // nobody has it open
	}
	fd, err := pl.ours.Sys.Reopen(last, unix.O_RDONLY) // enough to see that it is as it was
	return object.FromFD(fd), err
}

// rollBackKept restores a kept file that no process has open or mapped any more.
func (rb *Rollback) rollBackKept(ctx context.Context, pl *filePlan, o *object.Object) error {
	a, err := object.OpenKept(rb.snap.Root(), o, unix.O_RDWR|unix.O_CREAT)
	if err != nil {
		return err
	}
	defer a.Close()
	return o.RollBack(ctx, a, pl.ours, rb.pool.Workers(1))
}
