package object

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
)

// RollBack puts the contents back to what they were.
func (o *Object) RollBack(ctx context.Context, a *Access, x *process.Descriptions, workers int) (err error) {
	if a.fd >= 0 {
		return o.RollBackFile(ctx, a.fd, x)
	}
	for i := range a.segs {
		s := &a.segs[i]
		if s.prot&unix.PROT_WRITE != 0 {
			continue
		}
		was, at := s.prot, kernel.Range{Start: s.addr, End: s.addr + s.off.Len()}
		if why := process.Protect(ctx, s.f, at, unix.PROT_READ|unix.PROT_WRITE); errors.Is(why, unix.EACCES) || errors.Is(why, unix.EPERM) {
			continue // the program could not write there either
		} else if why != nil {
			return why
		}
		s.prot = unix.PROT_READ | unix.PROT_WRITE
		defer func() { err = errors.Join(err, process.Protect(context.WithoutCancel(ctx), s.f, at, was)) }()
	}
	kept := kernel.Joined(o.Pages.Ranges())
	now, err := a.data(ctx, o.Size)
	if err != nil {
		return err
	}
	for _, r := range kernel.Subtract(now, kept) {
		err := a.walk(r, func(s *segment, addr uint64, _, n int) error { return s.zero(ctx, addr, n) }, true)
		if err != nil {
			return fmt.Errorf("remove pages: %w", err)
		}
	}
	write := func(off uint64, data []byte) error {
		r := kernel.Range{Start: off, End: off + uint64(len(data))}
		err := a.walk(r, func(s *segment, addr uint64, at, n int) error {
			return s.f.WriteMem(addr, data[at:at+n])
		}, true)
		if err != nil { // not writable, so it should be unchanged
			return a.compare(r, data, err)
		}
		return nil
	}
	nodes := placement.Of(o.Placement)
	return o.Pages.Each(ctx, workers, func(off uint64, data []byte) error { return nodes.Write(off, data, write) })
}

// compare returns the error why unless the contents already equal data.
func (a *Access) compare(r kernel.Range, data []byte, why error) error {
	have := make([]byte, len(data))
	if err := a.read(r, have); err != nil || string(have) != string(data) {
		return errors.Join(why, err)
	}
	return nil
}

// RollBackFile puts length, holes and data of a file back. A file that cannot be written must be unchanged,
// which is checked by comparing it.
func (o *Object) RollBackFile(ctx context.Context, fd int, x *process.Descriptions) error {
	kept := kernel.Joined(o.Pages.Ranges())
	each := func(fn func(uint64, []byte) error) error { return o.Pages.Each(ctx, 1, fn) }
	if err := x.RestoreObject(fd, &o.Object, kept, each); err != nil && !process.HasContents(fd, o.Size, kept, each) {
		return err
	}
	return process.SetOwner(fd, &o.Object)
}
