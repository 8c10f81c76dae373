package rollback

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/process"
)

// sameFile refuses a file that has taken the name or the inode number of a file of the epoch.
func (u *processRollback) sameFile(f *image.MappedFile) error {
	if _, ok := u.rb.same.Load(*f); ok {
		return nil
	}
	path := procfs.Root(u.p.PID) + f.Path
	var st unix.Stat_t
	err := unix.Stat(path, &st)
	birth := ""
	if err == nil && f.Birth != "" {
		birth, err = image.Birth(path)
	}
	if err != nil {
		return err
	}
	if st.Ino != f.Ino || birth != f.Birth { // mappings report other devices than stat(2) on some file systems
		return process.ErrReplaced
	}
	u.rb.same.Store(*f, nil)
	return nil
}

// object finds shared memory of the epoch that the process has unmapped since: by a
// descriptor or a mapping that a process of the pod still has.
func (u *processRollback) object(ctx context.Context, id int) (fd int, segment *int, err error) {
	o := u.rb.snap.Objects[id-1]
	if o.Kind == image.ObjectSysV {
		s := *u.rb.snap.Shared.SysV.SegmentOf(id)
		u.rb.segments.Lock()
		defer u.rb.segments.Unlock()
		return -1, &s.ID, process.ProvideSegment(ctx, u.p.Frozen, s)
	}
	if o.Kind == image.ObjectMapped || o.Kind == image.ObjectShm {
		return u.holdObject(u.openNamed(id, o))
	}
	if u.rb.live == nil {
		return -1, nil, errors.New("shared memory is not mapped ahead of the rollback")
	}
	for _, d := range u.rb.live.Descs {
		if h := d.Holders[0]; h.Key() == o.Key { // a duplicate may need the holder's tracer, which may be waiting for ours
			return u.holdObject(unix.Open(h.Path(), unix.O_RDWR|unix.O_CLOEXEC, 0))
		}
	}
	return u.holdObject(openMapped(u.rb.snap, o.Key))
}

// openNamed opens the file of an object that has a name.
func (u *processRollback) openNamed(id int, o *object.Object) (int, error) {
	for i := range u.c.Image.Maps {
		if v := &u.c.Image.Maps[i]; v.Object == id {
			if err := u.sameFile(v.File); err != nil {
				return -1, err
			}
		}
	}
	return image.OpenPath(procfs.Root(u.p.PID), o.Name, unix.O_RDWR, 0)
}

// borrowObjects calls use, and closes the objects that it has opened.
func (u *processRollback) borrowObjects(_ []int, use func() error) error {
	err := use()
	for _, fd := range u.held {
		err = errors.Join(err, unix.Close(fd))
	}
	u.held = nil
	return err
}

// holdObject keeps fd until borrowObjects returns.
func (u *processRollback) holdObject(fd int, err error) (int, *int, error) {
	if err != nil {
		return -1, nil, fmt.Errorf("shared memory was unmapped since the epoch: %w", err)
	}
	u.held = append(u.held, fd)
	return fd, nil, nil
}
