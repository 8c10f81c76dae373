package migrate

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/container"
)

// buildContainers moves the skeletons of all processes into their containers.
func (b *builder) buildContainers(ctx context.Context, procs []*rebuilt) error {
	if len(b.m.Containers) == 0 {
		return nil
	}
	c := &b.out.containers
	c.Containers, c.FD = b.m.Containers, b.descs.FD
	for _, p := range procs {
		c.Members = append(c.Members, container.Member{Image: p.img, Frozen: p.f})
	}
	if err := c.Build(ctx); err != nil {
		return err
	}
	for _, p := range procs {
		if err := b.checkReaches(p.img.Container, p.img.Cwd, p.img.CwdInside); err != nil {
			return err
		}
	}
	return nil
}

// checkReaches refuses a path in a container that no longer leads to the pod's file, as after that was moved out
// of a bound directory.
//
// Expected errors: image.ErrMismatch.
func (b *builder) checkReaches(id int, path, inside string) error {
	if id == 0 || image.ContainerOnly(path) {
		return nil
	}
	var want, got unix.Stat_t
	if unix.Lstat(b.root+path, &want) == nil && (unix.Lstat(b.out.containers.Root(id)+inside, &got) != nil || got.Ino != want.Ino) {
		return fmt.Errorf("%w: %s is no longer at %s in its container; move it back", image.ErrMismatch, path, inside)
	}
	return nil
}

// checkInside refuses a file of container id that is not the one of the checkpoint.
func (b *builder) checkInside(id int, f *image.MappedFile) error {
	return cmp.Or(b.out.containers.CheckFile(id, f), b.checkReaches(id, f.Path, f.Inside))
}

// asSeenInside returns p with the paths by which the process itself finds its program and mapped files. Those
// that it got from outside its container become objects, which are passed to it.
func (b *builder) asSeenInside(p *image.Process) (*image.Process, error) {
	if p.Container == 0 {
		return p, nil
	}
	translate := func(f *image.MappedFile, object *int, write bool) (err error) {
		switch {
		case *object != 0:
		case f.Inside == "":
			*object, err = b.openAsObject(f.Path, write)
		default:
			err = b.checkInside(p.Container, f)
			f.Path = f.Inside
		}
		return err
	}
	inside := *p
	inside.Maps = slices.Clone(p.Maps)
	err := translate(&inside.Exe, &inside.ExeObject, false)
	for i := 0; err == nil && i < len(inside.Maps); i++ {
		if v := &inside.Maps[i]; v.File != nil {
			f := *v.File
			v.File, err = &f, translate(&f, &v.Object, v.Shared && !v.ReadOnly)
		}
	}
	return &inside, err
}

// openAsObject adds a file of the pod to the objects, and returns its number.
func (b *builder) openAsObject(path string, write bool) (int, error) {
	flags := unix.O_RDONLY
	if write {
		flags = unix.O_RDWR
	}
	fd, err := b.openPath(path, flags, 0)
	if err != nil {
		return 0, err
	}
	id := b.objects.addID()
	return id, b.objects.put(id, os.NewFile(uintptr(fd), path))
}

// openInContainer opens description id, which is a file or a namespace of its container.
func (b *builder) openInContainer(id int, d *image.Description) (err error) {
	c := &b.out.containers
	var fd int
	if d.Kind == image.FDNamespace {
		fd, err = unix.Open(c.Namespace(d.Container, d.Path), d.OpenFlags(), 0)
	} else if err = b.checkInside(d.Container, &d.File.MappedFile); err == nil {
		fd, err = process.OpenNoted(c.Root(d.Container), d.File.Inside, d.OpenFlags(), 0)
	}
	if err != nil {
		return err
	}
	b.descs.Keep(id, fd)
	return b.descs.Reset(id)
}
