package rollback

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// processRollback returns one process to the epoch.
type processRollback struct {
	p     *tree.Process
	rb    *Rollback
	c     *snapshot.Process
	held  []int // descriptors of ours that mappings are made with
	times timing.Parts
	notes []job.Note // what is not as it was

	since   memory.Frozen  // from Load, if there was one
	written []kernel.Range // what this one writes

	filling errgroup.Group // memory that is being written; it has times until waitPages
}

// layout puts threads, signals, mappings and memory back; memory is still
// being written when it returns.
func (u *processRollback) layout(ctx context.Context) error {
	f := u.p.Frozen
	begin := time.Now()
	err := f.Tracer().Do(func() error {
		if err := process.EndThreads(ctx, f, &u.c.Image); err != nil {
			return fmt.Errorf("end threads: %w", err)
		}
		from := process.Backing{
			File: u.sameFile, Object: func(id int) (int, *int, error) { return u.object(ctx, id) },
			Cache: &u.since.Maps, Mapped: func() { u.rb.pool.Track(ctx, u.p) }, Borrow: u.borrowObjects,
		}
		if err := process.Layout(ctx, f, &u.c.Image, from); err != nil {
			return fmt.Errorf("mappings: %w", err)
		}
		return nil
	})
	u.times["mappings"] = timing.MS(time.Since(begin))
	if err != nil {
		return err
	}
	return u.memory(ctx)
}

// memory drops the pages that did not exist at the epoch and starts to write those that did.
func (u *processRollback) memory(ctx context.Context) error {
	begin := time.Now()
	r, err := u.rb.pool.Restore(ctx, u.p, &u.c.Image, u.c.Pages, &u.since)
	if err != nil {
		return err
	}
	if err := u.forgetMapped(ctx, r.Target); err != nil {
		return err
	}
	u.times["scan"] = timing.MS(time.Since(begin))
	if u.rb.live == nil { // Load writes only anonymous pages
		r.SkipFiles(&u.c.Image)
	}
	u.written = r.Ranges
	u.filling.Go(func() error {
		begin := time.Now()
		err := r.Write(ctx, u.rb.pool.Workers(len(u.rb.jobs)))
		u.times["pages"] = timing.MS(time.Since(begin))
		return err
	})
	return nil
}

// forgetMapped drops the cached pages of files on NFS that were put back, and that the process only reads
// through a shared mapping. Nothing else would: a page fault does not ask the server.
func (u *processRollback) forgetMapped(ctx context.Context, mem *process.Memory) error {
	if u.rb.live == nil {
		return nil
	}
	root := procfs.Root(u.p.PID)
	for _, m := range u.c.Image.Maps {
		if m.Kind != image.MapSharedFile || !u.rb.undone(m.File.Path) || !process.OnNFS(root+m.File.Path) {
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

// waitPages waits until memory is written.
func (u *processRollback) waitPages() error {
	if err := u.filling.Wait(); err != nil {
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
	left, err := process.Restore(ctx, u.p.Frozen, &u.c.Image)
	for _, l := range left {
		if l.Speed {
			u.notes = append(u.notes, l.Note(fmt.Sprintf("process %d: ", u.c.Image.PID)))
		} else {
			err = errors.Join(err, errors.New(l.What))
		}
	}
	return err
}
