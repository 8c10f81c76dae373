package migrate

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/xsave"
	"github.com/lampause/lampause/process"
)

// state restores the rest of the kernel's state of the processes, once their memory is in place. Notes
// name what the restart has no right to set.
func (b *builder) state(ctx context.Context) error {
	defer b.timed("state", time.Now())
	enter := func(ctx context.Context, p *rebuilt) error { return b.descs.EnterDeleted(ctx, p.f, p.img) }
	if err := b.each(ctx, b.checkRegisters, b.lockMemory, b.zombies, enter); err != nil {
		return err
	}
	if err := b.descriptors(ctx); err != nil {
		return err
	}
	return b.each(ctx,
		func(ctx context.Context, p *rebuilt) error { return process.RestoreSemUndo(ctx, p.f, b.m.SysV, p.img) },
		b.kept,
		func(ctx context.Context, p *rebuilt) error { return process.PermitReaders(ctx, p.f, p.img) },
	)
}

// each takes every process through steps: parents before their children, and those of
// different seeds at the same time.
func (b *builder) each(ctx context.Context, steps ...func(context.Context, *rebuilt) error) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, t := range b.out.tracers {
		g.Go(func() error {
			for _, p := range b.out.procs {
				if p.f.Tracer() != t {
					continue
				}
				for _, step := range steps {
					if err := step(ctx, p); err != nil {
						return fmt.Errorf("process %d: %w", p.img.PID, err)
					}
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// checkRegisters refuses a processor on which the program would overflow its buffers for registers.
func (b *builder) checkRegisters(_ context.Context, p *rebuilt) error {
	if slices.Contains(b.m.Host.CPU, "xsavec") {
		return nil
	}
	here, err := p.f.XState(p.f.Leader())
	if err != nil {
		return err
	}
	if err := xsave.CheckLazyBinding(p.img.Threads[0].XState, here); err != nil {
		return fmt.Errorf("%w: %w; restart on the CPU model of the checkpoint", image.ErrMismatch, err)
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
	for _, text := range notes {
		b.noteAttribute(p.img.PID, text)
	}
	for _, l := range left {
		b.note(l.Note(fmt.Sprintf("process %d: ", p.img.PID)))
	}
	return err
}
