package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
	"github.com/lampause/lampause/process/ptrace"
)

// Inside runs fn with the first seed frozen.
func (b *builder) Inside(ctx context.Context, fn func(f *ptrace.Frozen) error) (err error) {
	t := ptrace.NewTracer(b.cfg.Sys)
	defer func() { err = errors.Join(err, t.Close()) }()
	f, err := t.Freeze(ctx, b.cfg.Seeds[0])
	if err != nil {
		return fmt.Errorf("seed: %w", err)
	}
	defer func() { err = errors.Join(err, f.Thaw(context.WithoutCancel(ctx))) }()
	return fn(f)
}

// buildSysV makes the System V objects, with numbers, keys and contents, before
// there is any process. The first seed makes them, as they belong in its IPC
// namespace.
func (b *builder) buildSysV(ctx context.Context) error {
	v := b.m.SysV
	if v == nil || len(v.Segments)+len(v.Semaphores)+len(v.Queues) == 0 {
		return nil
	}
	return b.Inside(ctx, func(f *ptrace.Frozen) error {
		if err := b.claimSysV(ctx, f); err != nil {
			return err
		}
		attachable := *v
		attachable.Segments = slices.Clone(v.Segments)
		for i := range attachable.Segments {
			attachable.Segments[i].Mode |= process.Attachable
		}
		if err := process.RestoreSysV(ctx, f, &image.SysV{}, &attachable); err != nil {
			return err
		}
		for i := range v.Segments {
			if err := b.fillSegment(ctx, f, &v.Segments[i]); err != nil {
				return fmt.Errorf("system V segment %d (key %#x): %w", v.Segments[i].ID, v.Segments[i].Key, err)
			}
		}
		return nil
	})
}

// claimSysV checks that the ids of the image's objects are free and records those objects, so that any
// that a failure leaves behind can be removed.
func (b *builder) claimSysV(ctx context.Context, f *ptrace.Frozen) error {
	live, err := f.ReadSysV(ctx)
	if err != nil {
		return fmt.Errorf("system V objects: %w", err)
	}
	taken := sysVNames(live)
	for _, n := range sysVNames(b.m.SysV) {
		if slices.Contains(taken, n) {
			return fmt.Errorf("system V %s: %w", n, unix.EEXIST)
		}
	}
	b.sysv = *b.m.SysV
	return nil
}

// sysVNames names the objects of v by kind and id.
func sysVNames(v *image.SysV) (names []string) {
	for _, s := range v.Segments {
		names = append(names, fmt.Sprint("segment ", s.ID))
	}
	for _, s := range v.Semaphores {
		names = append(names, fmt.Sprint("semaphores ", s.ID))
	}
	for _, q := range v.Queues {
		names = append(names, fmt.Sprint("message queue ", q.ID))
	}
	return names
}

func (b *builder) fillSegment(ctx context.Context, f *ptrace.Frozen, x *image.SysVSegment) (err error) {
	pages, err := b.r.Object(x.Object)
	if err != nil {
		return err
	}
	addr, err := f.Attach(ctx, x.ID)
	if err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	defer func() { err = errors.Join(err, f.Detach(context.WithoutCancel(ctx), addr)) }()
	o := &b.expected.Objects[x.Object-1]
	nodes := placement.Of(o.Placement)
	_, each := objectContents(ctx, &b.cfg, o, pages)
	return each(func(off uint64, data []byte) error {
		return nodes.Write(off, data, func(off uint64, data []byte) error { return f.WriteMem(addr+off, data) })
	})
}

// finishSysV gives the segments their permissions and their marks for removal, now that they are mapped.
func (b *builder) finishSysV(ctx context.Context) error {
	for i := range b.sysv.Segments {
		s := &b.sysv.Segments[i]
		if len(b.out.procs) == 0 {
			break
		}
		if err := process.SetSegmentMode(ctx, b.out.procs[0].f, s.ID, s.Mode|process.Attachable, s.Mode); err != nil {
			return fmt.Errorf("permissions of segment %d: %w", s.ID, err)
		}
		if !s.Removed {
			continue
		}
		if err := b.out.procs[0].f.RemoveSegment(ctx, s.ID); err != nil {
			return fmt.Errorf("remove segment %d: %w", s.ID, err)
		}
	}
	b.out.sysv = b.sysv
	return nil
}

// undoSysV removes what was made, so that another attempt finds the numbers
// free.
func (b *builder) undoSysV(ctx context.Context) error {
	v := &b.sysv
	if len(v.Segments)+len(v.Semaphores)+len(v.Queues) == 0 {
		return nil
	}
	return b.Inside(context.WithoutCancel(ctx), func(f *ptrace.Frozen) error {
		return process.RemoveSysV(context.WithoutCancel(ctx), f, v)
	})
}
