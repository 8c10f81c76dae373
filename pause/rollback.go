package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// processRollback returns one process to the epoch.
type processRollback struct {
	p       *tree.Process
	space   *space
	c       *captured
	snap    *snapshot
	live    *fileTable // what the processes have open now
	held    []int      // descriptors of ours that mappings are made with
	workers int
	times   map[string]float64
	bytes   int64
	notes   []job.Note // what is not as it was

	ahead   bool           // for Load: only anonymous pages are written, and live is nil
	loaded  []kernel.Range // what Load has written
	written []kernel.Range // what this one writes

	filling *errgroup.Group // memory that is being written
	pagesMS float64         // how long that took; of the group's goroutine
}

// layout puts threads, signals, mappings and memory back; memory is still
// being written when it returns.
func (u *processRollback) layout(ctx context.Context) error {
	f := u.p.Frozen
	begin := time.Now()
	err := f.Tracer().Do(func() error {
		if err := process.EndThreads(ctx, f, &u.c.image); err != nil {
			return fmt.Errorf("end threads: %w", err)
		}
		if err := process.Layout(ctx, f, &u.c.image, u.backing()); err != nil {
			return fmt.Errorf("mappings: %w", err)
		}
		return nil
	})
	for _, fd := range u.held {
		err = errors.Join(err, unix.Close(fd))
	}
	u.held = nil
	u.times["mappings"] = ms(time.Since(begin))
	if err != nil {
		return err
	}
	return u.memory(ctx)
}

// memory drops the pages that did not exist at the epoch and starts to write those that did.
func (u *processRollback) memory(ctx context.Context) error {
	f := u.p.Frozen
	var private []kernel.Range
	for i := range u.c.image.Maps {
		if v := &u.c.image.Maps[i]; process.IsPrivate(v) {
			private = append(private, kernel.Range{Start: v.Start, End: v.End})
		}
	}
	begin := time.Now()
	mem, err := process.NewMemory(f, &u.c.image, u.p.Kin)
	if err != nil {
		return err
	}
	if err := u.findOrphaned(); err != nil {
		return err
	}
	live, err := u.space.scan(private, false)
	if err != nil {
		return err
	}
	kept := u.c.pages.ranges()
	extra := kernel.Joined(subtract(live.present, kept))
	if len(extra) > 0 {
		if err := mem.Drop(ctx, extra); err != nil {
			return fmt.Errorf("drop pages: %w", err)
		}
	}
	if err := u.forgetMapped(ctx, mem); err != nil {
		return err
	}
	if err := mem.Guard(ctx, imageRanges(live.guards), u.c.image.Guards); err != nil {
		return err
	}
	lazy, err := u.lazilyFreed(kept)
	if err != nil {
		return err
	}
	mem.Overwrite(lazy)
	u.times["scan"] = ms(time.Since(begin))
	within := subtract(kernel.Joined(append(lazy, u.changed(live)...)), intersect(u.loaded, live.present))
	if u.ahead {
		within = intersect(within, withoutFile(&u.c.image))
	}
	if u.written, u.bytes = within, total(within); len(within) == 0 {
		return nil
	}
	u.filling = &errgroup.Group{}
	u.filling.Go(func() error {
		begin := time.Now()
		err := u.c.pages.each(ctx, u.workers, within, mem.Write)
		u.pagesMS = ms(time.Since(begin))
		return err
	})
	return nil
}

// lazilyFreed returns the kept pages that the program may have given up with MADV_FREE. They look unchanged,
// but the kernel may discard them until they are written again. It only counts them for each mapping, and
// the most recent ones merely as clean.
func (u *processRollback) lazilyFreed(kept []kernel.Range) ([]kernel.Range, error) {
	maps, err := u.p.Frozen.SMaps()
	if err != nil {
		return nil, err
	}
	var lazy, clean []kernel.Range
	for i := range maps {
		if m := &maps[i]; m.LazyFree > 0 {
			lazy = append(lazy, m.Range)
		} else if m.Ino == 0 && m.PrivateClean > 0 {
			clean = append(clean, m.Range)
		}
	}
	clean = intersect(kept, clean)
	shared, err := u.space.sharedPages(clean) // a fork also makes pages clean; these stay shared
	return kernel.Joined(append(intersect(kept, lazy), subtract(clean, shared)...)), err
}

// forgetMapped drops the cached pages of files on NFS that were put back, and that the process only reads
// through a shared mapping. Nothing else would: a page fault does not ask the server.
func (u *processRollback) forgetMapped(ctx context.Context, mem *process.Memory) error {
	if u.ahead || u.live.cfg.Undone == nil {
		return nil
	}
	root := proc.Root(u.p.PID)
	for _, m := range u.c.image.Maps {
		if m.Kind != image.MapSharedFile || !u.live.cfg.Undone(m.File.Path) || !process.OnNFS(root+m.File.Path) {
			continue
		}
		if err := mem.Drop(ctx, []kernel.Range{{Start: m.Start, End: m.End}}); err != nil { // mapped pages would stay
			return fmt.Errorf("drop the pages of %s: %w", m.File.Path, err)
		}
		fd, err := process.OpenNoted(root, m.File.Path, unix.O_RDONLY|unix.O_NONBLOCK, 0)
		if err == nil {
			err = errors.Join(process.ForgetContents(fd), unix.Close(fd))
		}
		if err != nil {
			return fmt.Errorf("drop the cached contents of %s: %w", m.File.Path, err)
		}
	}
	return nil
}

// findOrphaned determines which mappings are still backed by deleted files; the recreated ones are
// anonymous and empty.
func (u *processRollback) findOrphaned() error {
	u.space.orphaned = nil
	if !slices.ContainsFunc(u.c.image.Maps, func(v image.Mapping) bool { return v.Gone != nil }) {
		return nil
	}
	live, err := u.p.Frozen.Maps()
	if err != nil {
		return err
	}
	for i := range live {
		if v, why := process.Describe(&live[i]); why == "" && v.Gone != nil && !u.c.views(v.Start) {
			u.space.orphaned = append(u.space.orphaned, readable(u.p.Frozen, live[i].Range))
		}
	}
	return nil
}

// changed returns the kept pages that may differ from what the process has:
// written since the epoch, or not there.
func (u *processRollback) changed(live *scanned) []kernel.Range {
	kept := u.c.pages.ranges()
	at := u.c.pages.from()
	if at.scan == 0 || at.of != u.space { // the scans are those of another tracker
		return kept
	}
	written, ok := u.space.tracker.since(at.scan)
	if !ok {
		return kept
	}
	written = kernel.Joined(append(written, live.written...))
	return kernel.Joined(append(subtract(kept, kernel.Joined(live.present)), intersect(kept, written)...))
}

// waitPages waits until memory is written.
func (u *processRollback) waitPages() error {
	if u.filling == nil {
		return nil
	}
	err := u.filling.Wait()
	u.filling = nil
	u.times["pages"] = u.pagesMS
	if err != nil {
		return fmt.Errorf("write memory: %w", err)
	}
	return nil
}

// finish puts everything back that depends on memory or descriptors. What still differs is an error, as
// a restart may be able to put it back. The exception is a program that has slowed itself down since
// the epoch, for example with nice(2): undoing that takes privilege, and the program would do it again.
func (u *processRollback) finish(ctx context.Context) error {
	if err := u.waitPages(); err != nil {
		return err
	}
	left, err := process.Restore(ctx, u.p.Frozen, &u.c.image)
	for _, l := range left {
		if l.Speed {
			u.notes = append(u.notes, l.Note(fmt.Sprintf("process %d: ", u.c.image.PID)))
		} else {
			err = errors.Join(err, errors.New(l.What))
		}
	}
	return err
}
