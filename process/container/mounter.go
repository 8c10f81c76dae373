package container

import (
	"context"
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// stage is a directory that every file tree has. A new root is assembled on top of it.
const stage = "/proc"

// mounter has a process build the file tree of its new mount namespace.
type mounter struct {
	builder *Builder
	f       *ptrace.Frozen
	top     string // where the container's root is meanwhile
}

func (x *mounter) run(ctx context.Context, c *image.Container) (err error) {
	if err := x.mount(ctx, "", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	x.top = "/"
	sources := make([]uint64, len(c.Mounts)) // all are taken before a mount can hide one
	for i := range c.Mounts {
		m := &c.Mounts[i]
		if m.Point == "/" && m.Kind != image.MountFlags {
			x.top = stage
		}
		if sources[i], err = x.source(ctx, m); err != nil {
			return fmt.Errorf("source of %s: %w", m.Point, err)
		}
	}
	for i := range c.Mounts {
		m := &c.Mounts[i]
		if err = x.attach(ctx, m, sources[i]); err == nil {
			err = x.setFlags(ctx, m)
		}
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.Point, err)
		}
	}
	if c.Shared {
		err = x.mount(ctx, "", x.top, "", unix.MS_REC|unix.MS_SHARED, "")
	}
	if err != nil || x.top != stage {
		return err
	}
	return x.mount(ctx, stage, "/", "", unix.MS_MOVE, "") // pivot_root(2) fails on nodes that run from their initramfs
}

// source returns the process's descriptor of a detached mount for m, if m needs one.
func (x *mounter) source(ctx context.Context, m *image.Mount) (uint64, error) {
	switch m.Kind {
	case image.MountBind:
		return x.clone(ctx, m.Source)
	case image.MountCopy:
		const file = stage + "/file"
		if err := x.mount(ctx, "tmpfs", stage, "tmpfs", 0, ""); err != nil {
			return 0, err
		}
		if err := writeFiles(procfs.Path(x.f.PID, "root")+file, m.Files); err != nil {
			return 0, err
		}
		fd, err := x.clone(ctx, file)
		calls := x.f.Batch(x.f.Leader())
		calls.Call(unix.SYS_UMOUNT2, calls.String(stage), unix.MNT_DETACH)
		return fd, errors.Join(err, calls.Run(ctx))
	}
	return 0, nil
}

func (x *mounter) clone(ctx context.Context, source string) (uint64, error) {
	calls := x.f.Batch(x.f.Leader())
	open := calls.Call(unix.SYS_OPEN_TREE, atCwd, calls.String(source), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	err := calls.Run(ctx)
	if errors.Is(err, unix.ENOENT) {
		err = fmt.Errorf("%w: %s is missing on this node", image.ErrMismatch, source)
	}
	return uint64(open.Ret), err
}

func (x *mounter) attach(ctx context.Context, m *image.Mount, source uint64) error {
	point := path.Join(x.top, m.Point)
	switch m.Kind {
	case image.MountFlags:
		return nil
	case image.MountBind, image.MountCopy:
		calls := x.f.Batch(x.f.Leader())
		calls.Call(unix.SYS_MOVE_MOUNT, source, calls.String(""), atCwd, calls.String(point), unix.MOVE_MOUNT_F_EMPTY_PATH)
		calls.Call(unix.SYS_CLOSE, source)
		return calls.Run(ctx)
	case image.MountBindOwn:
		return x.mount(ctx, path.Join(x.top, m.Source), point, "", unix.MS_BIND, "")
	case image.MountNew:
		if err := x.mount(ctx, m.Source, point, m.Type, 0, m.Options); err != nil {
			return err
		}
		return writeFiles(procfs.Path(x.f.PID, "root")+point, m.Files)
	case image.MountServed:
		return x.builder.startServer(ctx, m)
	}
	return image.Unknown("mount of kind %q", m.Kind)
}

// setFlags gives a mount its flags. Restrictions that this node imposes on the source cannot be lifted, and stay.
func (x *mounter) setFlags(ctx context.Context, m *image.Mount) error {
	const remount = unix.MS_REMOUNT | unix.MS_BIND
	point := path.Join(x.top, m.Point)
	if err := x.mount(ctx, "", point, "", remount|m.Flags, ""); !errors.Is(err, unix.EPERM) {
		return err
	}
	mounts, err := procfs.Mounts(x.f.PID)
	if err != nil {
		return err
	}
	return x.mount(ctx, "", point, "", remount|m.Flags|flagsOf(procfs.MountTable(mounts).At(point)), "")
}

func (x *mounter) mount(ctx context.Context, source, point, kind string, flags uint64, options string) error {
	calls := x.f.Batch(x.f.Leader())
	calls.Call(unix.SYS_MOUNT, calls.String(source), calls.String(point), calls.String(kind), flags, calls.String(options))
	return calls.Run(ctx)
}
