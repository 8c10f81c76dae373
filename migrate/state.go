package migrate

import (
	"context"
	"os"

	"github.com/lampause/lampause/process"
)

// state gives a process, whose memory is there, everything else that the kernel
// keeps of it. Notes name what the restart has no right to set.
func (b *builder) state(ctx context.Context, p *rebuilt) error {
	for _, step := range []func() error{
		func() error { return b.lockMemory(ctx, p) },
		func() error { return b.zombies(ctx, p) },
		func() error { return b.descs.EnterDeleted(ctx, p.f, p.img) },
		func() error { return b.descriptors(ctx, p) },
		func() error { return b.descs.Register(ctx, p.f, p.img, b.registrars) },
		func() error { return b.locks(ctx, p) },
		func() error { return process.RestoreSemUndo(ctx, p.f, b.m.SysV, p.img) },
		func() error { return b.kept(ctx, p) },
		func() error { return process.PermitReaders(ctx, p.f, p.img) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// kept puts threads, signals, timers, limits and the like back.
func (b *builder) kept(ctx context.Context, p *rebuilt) error {
	have, err := p.f.Rights(ctx, p.f.Leader())
	if err != nil {
		return err
	}
	want, notes := process.Permitted(have, p.img, os.Geteuid() == 0)
	left, err := process.Restore(ctx, p.f, want)
	for _, l := range left {
		notes = append(notes, l.What)
	}
	for _, n := range notes {
		b.note(p.img.PID, "%s", n)
	}
	return err
}
