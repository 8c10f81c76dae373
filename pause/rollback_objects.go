package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/internal/syspath"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
)

// rollBackObjects puts shared memory, deleted files and kept files back. When one
// cannot be put back, the ranks that had it are lost.
func (rb *podRollback) rollBackObjects(ctx context.Context, pl *filePlan) (err error) {
	for i, o := range rb.snap.objects {
		ranks := users(rb.snap, rb.jobs, rb.lost, i+1)
		switch {
		case o.Kind == image.ObjectAbsent:
			err = process.MoveAway(rb.snap.root(rb.group), o.Name, pl.note)
		case pl.made[i+1]: // with its contents
		case rb.snap.executable(i+1) != nil:
		case syspath.OfNameService(o.Name): // only the service writes to its cache
		case len(ranks) > 0 || o.Kind == image.ObjectSysV:
			err = rb.rollBackHeld(ctx, pl, i+1)
		case o.Kind == image.ObjectSpare && ownDirs(rb.cfg.Own).owns(o.Name):
			if err := rb.rollBackHeld(ctx, pl, i+1); err != nil {
				rb.lost.all(rb.snap, fmt.Errorf("%s: %w", o.Name, err))
			}
		case o.Kind == image.ObjectMapped && rb.cfg.Files == job.FilesSave:
			err = rb.rollBackKept(ctx, pl, o)
		}
		if err != nil {
			err = fmt.Errorf("%s %s: %w", o.Kind, o.Name, err)
		}
		if err != nil && len(ranks) == 0 {
			return err
		}
		for _, r := range ranks {
			if err != nil {
				rb.lost.add(r, err)
			}
		}
		err = nil
	}
	return nil
}

// users returns the ranks that had the object at the epoch and are not lost.
func users(snap *snapshot, jobs []*processRollback, lost *losses, id int) []job.Rank {
	var out []job.Rank
	for _, j := range jobs {
		im := &j.c.image
		if (slices.ContainsFunc(im.Maps, func(v image.Mapping) bool { return v.Object == id }) ||
			slices.ContainsFunc(im.FDs, func(fd image.FD) bool { return snap.descs[fd.Desc-1].Object == id })) &&
			!slices.Contains(out, j.c.rank) && !lost.has(j.c.rank) {
			out = append(out, j.c.rank)
		}
	}
	return out
}

// rollBackHeld puts an object back that ranks have open or mapped.
func (rb *podRollback) rollBackHeld(ctx context.Context, pl *filePlan, id int) error {
	a, err := pl.openObject(id)
	if err == nil && a == nil {
		a, err = openClosed(rb.group, pl.snap, id, rb.lost)
	}
	if err != nil {
		return err
	}
	defer a.close()
	return rb.rollBackObject(ctx, pl, pl.snap.objects[id-1], a)
}

// openObject finds a way to write to object id through the descriptions that
// came back; nil when none is of it.
func (pl *filePlan) openObject(id int) (*objectAccess, error) {
	last := -1
	for i, d := range pl.Descs {
		f, ours := d.Want.File, pl.ours.FD(i+1)
		if ours < 0 || f == nil || (fdkind.FileKey{Dev: f.Dev, Ino: f.Ino}) != pl.snap.objects[id-1].key {
			continue
		}
		if fd, err := pl.ours.Sys.Reopen(ours, unix.O_RDWR); err == nil {
			return &objectAccess{fd: fd}, nil
		}
		if d.Want.Flags&unix.O_PATH == 0 && d.Want.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			return borrow(ours) // its mode does not let us, but the program may write
		}
		last = ours
	}
	if last < 0 {
		return nil, nil //nolint:nilnil // nobody has it open
	}
	fd, err := pl.ours.Sys.Reopen(last, unix.O_RDONLY) // enough to see that it is as it was
	return &objectAccess{fd: fd}, err
}

// borrow gives access through one of the program's descriptions. O_APPEND is cleared meanwhile, or
// every write would append.
func borrow(fd int) (*objectAccess, error) {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return nil, err
	}
	a := &objectAccess{}
	if flags&unix.O_APPEND != 0 {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags&^unix.O_APPEND); err != nil {
			return nil, err
		}
		a.release = func() { _, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags) } // it was allowed before
	}
	if a.fd, err = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err != nil {
		a.close()
		return nil, err
	}
	return a, nil
}

// rollBackObject puts the contents back to what they were.
func (rb *podRollback) rollBackObject(ctx context.Context, pl *filePlan, o *object, a *objectAccess) error {
	if a.fd >= 0 {
		return o.rollBackFile(ctx, a.fd, pl.ours)
	}
	kept := kernel.Joined(o.pages.Ranges())
	now, err := a.data(ctx, o.Size)
	if err != nil {
		return err
	}
	for _, r := range kernel.Subtract(kernel.Joined(now), kept) {
		err := a.walk(r, func(s *segment, addr uint64, _, n int) error { return s.zero(ctx, addr, n) }, true)
		if err != nil {
			return fmt.Errorf("remove pages: %w", err)
		}
	}
	return o.pages.Each(ctx, rb.pool.Workers(1), func(off uint64, data []byte) error {
		r := kernel.Range{Start: off, End: off + uint64(len(data))}
		err := a.walk(r, func(s *segment, addr uint64, at, n int) error {
			return s.f.WriteMem(addr, data[at:at+n])
		}, true)
		if err != nil { // not writable, so it should be unchanged
			return a.compare(r, data, err)
		}
		return nil
	})
}

// compare returns the error why unless the contents already equal data.
func (a *objectAccess) compare(r kernel.Range, data []byte, why error) error {
	have := make([]byte, len(data))
	if err := a.read(r, have); err != nil || string(have) != string(data) {
		return errors.Join(why, err)
	}
	return nil
}

// rollBackFile puts length, holes and data of a file back. A file that cannot be written must be unchanged,
// which is checked by comparing it.
func (o *object) rollBackFile(ctx context.Context, fd int, x *process.Descriptions) error {
	kept := kernel.Joined(o.pages.Ranges())
	each := func(fn func(uint64, []byte) error) error { return o.pages.Each(ctx, 1, fn) }
	if err := x.RestoreObject(fd, &o.Object, kept, each); err != nil {
		if err := o.compareFile(ctx, fd, kept, err); err != nil {
			return err
		}
	}
	return process.SetOwner(fd, &o.Object)
}

// within cuts a page at the end of the file.
func (o *object) within(off uint64, data []byte) []byte {
	return data[:min(uint64(len(data)), uint64(o.Size)-min(off, uint64(o.Size)))]
}

// compareFile returns the error why unless the file is unchanged.
func (o *object) compareFile(ctx context.Context, fd int, kept []kernel.Range, why error) error {
	a := &objectAccess{}
	var err error
	if a.fd, err = unix.Open(self(fd), unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil { // looking for data moves the offset
		return errors.Join(why, err)
	}
	defer a.close()
	var st unix.Stat_t
	if err := unix.Fstat(a.fd, &st); err != nil || st.Size != o.Size {
		return errors.Join(why, err)
	}
	now, err := a.data(ctx, o.Size)
	if err != nil {
		return errors.Join(why, err)
	}
	for _, r := range kernel.Subtract(kernel.Joined(now), kept) {
		if err := a.compare(r, make([]byte, r.Len()), why); err != nil {
			return err
		}
	}
	return o.pages.Each(ctx, 1, func(off uint64, data []byte) error {
		data = o.within(off, data)
		return a.compare(kernel.Range{Start: off, End: off + uint64(len(data))}, data, why)
	})
}
