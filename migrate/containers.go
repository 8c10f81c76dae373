package migrate

import (
	"context"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/state/container"
	"github.com/lampause/lampause/process"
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
	return c.Build(ctx)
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
			err = b.out.containers.CheckFile(p.Container, f)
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
	b.objects = append(b.objects, os.NewFile(uintptr(fd), path))
	return len(b.objects), nil
}

// openInContainer opens description id, which is a file or a namespace of its container.
func (b *builder) openInContainer(id int, d *image.Description) (err error) {
	c := &b.out.containers
	var fd int
	if d.Kind == image.FDNamespace {
		fd, err = unix.Open(c.Namespace(d.Container, d.Path), d.OpenFlags(), 0)
	} else if err = c.CheckFile(d.Container, &d.File.MappedFile); err == nil {
		fd, err = process.OpenNoted(c.Root(d.Container), d.File.Inside, d.OpenFlags(), 0)
	}
	if err != nil {
		return err
	}
	b.descs.Keep(id, fd)
	return b.descs.Reset(id)
}
