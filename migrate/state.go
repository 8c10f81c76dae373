package migrate

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/restore"
)

// state restores the rest of the kernel's state of the processes, with b as the restore.Target. What the
// restart has no right to set, and what differs at the second look, only becomes a note, because after a
// restart there is nothing else to try.
func (b *builder) state(ctx context.Context) error {
	b.descs = b.newDescriptions()
	b.descs.Object = func(id int) (int, error) { return b.openObject(ctx, id) }
	pod := restore.Pod{Descriptions: b.descs, Deleted: b.m.Deleted, SysV: b.m.SysV, Late: fdkind.IsLate}
	if len(b.m.Queues) > 0 {
		pod.Queues = b.m.Queues
	}
	if err := pod.Restore(ctx, b); err != nil {
		return err
	}
	b.timed("state", b.built)
	left, err := pod.Verify(ctx)
	for _, l := range left {
		b.note(l.Note(""))
	}
	if err != nil {
		return err
	}
	return seatThreads(ctx, b)
}

// PrepareProcesses builds the processes, unless that was done ahead, and the descriptions that refer to them.
func (b *builder) PrepareProcesses(ctx context.Context) error {
	err := b.finishPlaces()
	if err == nil && b.cfg.Ahead == nil {
		err = b.buildProcesses(ctx)
	}
	if err != nil {
		return err
	}
	settlePages(ctx, b)
	b.built = time.Now()
	if err := b.each(ctx, b.checkRegisters, b.lockMemory, b.zombies); err != nil {
		return err
	}
	for _, p := range b.out.procs {
		if err := b.openLate(ctx, p); err != nil {
			return fmt.Errorf("process %d: %w", p.img.PID, err)
		}
	}
	return nil
}

func (b *builder) FinishObjects(ctx context.Context) error {
	b.closeObjects()
	return b.finishSysV(ctx)
}

func (b *builder) FinishProcesses(ctx context.Context) error {
	return b.each(ctx, b.kept, func(ctx context.Context, p *rebuilt) error { return process.PermitReaders(ctx, p.f, p.img) })
}

func (b *builder) Each(ctx context.Context, fn func(*ptrace.Frozen, *image.Process) error) error {
	return b.each(ctx, func(_ context.Context, p *rebuilt) error { return fn(p.f, p.img) })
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

// kept puts threads, signals, timers, limits and the like back.
func (b *builder) kept(ctx context.Context, p *rebuilt) error {
	have, err := p.f.Rights(ctx, p.f.Leader())
	if err != nil {
		return err
	}
	want, notes := process.Permitted(have, p.img, os.Geteuid() == 0 && procfs.AllowsSetgroups(p.f.Leader().TID))
	want.Cwd = cmp.Or(want.CwdInside, want.Cwd)
	if b.cfg.SharedCredentials {
		if err := restoreFirstThread(ctx, p.f, want); err != nil {
			return err
		}
	}
	left, err := process.Restore(ctx, p.f, want)
	for _, text := range notes {
		if _, noted := b.rightsNoted.LoadOrStore(text, true); !noted { // the cause is the restart, not the process
			b.noteAttribute(p.img.PID, text)
		}
	}
	for _, l := range left {
		b.note(l.Note(fmt.Sprintf("process %d: ", p.img.PID)))
	}
	return err
}
