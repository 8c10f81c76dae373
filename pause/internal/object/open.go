package object

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// FromFD takes ownership of a descriptor.
func FromFD(fd int) *Access { return &Access{fd: fd} }

// Reopen opens the file of d for reading, and records its size, mode and seals.
func (o *Object) Reopen(sys *kernel.Sys, d *fdkind.Description) (*Access, error) {
	a := &Access{fd: -1}
	err := d.WithDup(func(fd int) (err error) {
		a.fd, err = sys.Reopen(fd, unix.O_RDONLY)
		if o.Kind == image.ObjectMemfd && err == nil {
			o.Seals, err = unix.FcntlInt(uintptr(a.fd), unix.F_GET_SEALS, 0)
		}
		return err
	})
	var st unix.Stat_t
	if err == nil {
		err = unix.Fstat(a.fd, &st)
	}
	if err != nil {
		a.Close()
		return nil, err
	}
	o.measure(&st)
	return a, nil
}

// OpenFile opens a file by its path, as the processes see it: pages that are not in memory are on disk
// only. Its device is not compared: on some file systems mappings report a different device than stat(2).
func OpenFile(root string, o *Object, mode int) (*Access, error) {
	a, err := OpenKept(root, o, mode)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err = unix.Fstat(a.fd, &st); err == nil && st.Ino != o.Key.Ino {
		err = errors.New("another file has its path now")
	}
	if err != nil {
		a.Close()
		return nil, err
	}
	o.measure(&st)
	return a, nil
}

// OpenKept opens a kept file by its path; with O_CREAT it is made when it is
// gone.
func OpenKept(root string, o *Object, flags int) (*Access, error) {
	mode := uint32(0)
	if flags&unix.O_CREAT != 0 {
		mode = o.Mode & 0o777
	}
	fd, err := image.OpenPath(root, o.Name, flags|unix.O_NONBLOCK, mode)
	if err != nil && flags == unix.O_RDWR {
		fd, err = image.OpenPath(root, o.Name, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	return FromFD(fd), nil
}

// Leads reports whether path still leads to the file that the descriptor has.
func Leads(root, path string, st *unix.Stat_t) bool {
	var now unix.Stat_t
	return unix.Lstat(root+path, &now) == nil && now.Ino == st.Ino && now.Dev == st.Dev
}

// Borrow gives access through one of the program's descriptions. O_APPEND is cleared meanwhile, or
// every write would append.
func Borrow(fd int) (*Access, error) {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return nil, err
	}
	a := &Access{}
	if flags&unix.O_APPEND != 0 {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags&^unix.O_APPEND); err != nil {
			return nil, err
		}
		a.release = func() { _, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags) } // it was allowed before
	}
	if a.fd, err = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

// Mapping is a shared mapping of an object in a frozen process.
type Mapping struct {
	*image.Mapping
	In *ptrace.Frozen
}

// OpenMapped gives access through mappings.
func (o *Object) OpenMapped(root string, maps []Mapping) (*Access, error) {
	if len(maps) == 0 {
		return nil, errors.New("nobody has it open or mapped")
	}
	a, onDisk := &Access{fd: -1}, o.mayBeOnDisk(root)
	for _, v := range maps {
		a.segs = append(a.segs, segment{off: kernel.Range{Start: v.Offset, End: v.Offset + v.End - v.Start}, addr: v.Start, f: v.In, prot: v.Prot, disk: onDisk})
	}
	return a, nil
}

// OpenSegment gives access to the System V segment s through an attachment of its own in f.
func (o *Object) OpenSegment(ctx context.Context, f *ptrace.Frozen, s *image.SysVSegment) (*Access, error) {
	addr, err := process.AttachSegment(ctx, f, s)
	if err != nil {
		return nil, fmt.Errorf("attach segment %d: %w", s.ID, err)
	}
	ctx = context.WithoutCancel(ctx)
	return &Access{
		fd: -1, segs: []segment{{off: kernel.Range{End: uint64(o.Size)}, addr: addr, f: f, prot: unix.PROT_READ | unix.PROT_WRITE}},
		release: func() {
			if f.Detach(ctx, addr) != nil {
				_ = f.Detach(ctx, addr) // a leftover mapping is harmless
			}
		},
	}, nil
}
