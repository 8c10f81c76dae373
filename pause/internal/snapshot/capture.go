package snapshot

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/scratch"
)

// Options say which files and how much memory a capture keeps. pause.Config explains the fields.
type Options struct {
	Files                   job.FilePolicy
	Temporary, Own, Durable Dirs
	Scratch                 *scratch.Tracker // nil without pause.Config.Whole

	Unbuffered bool          // see memory.Epoch.Start
	Committed  *memory.Epoch // see memory.Epoch.Succeed; may be nil
	Shares     bool          // likewise

	SharedPaths map[fdkind.FileKey]string // see fdtable.Sharing
	Alone       bool

	CountHidden func(path string) uint64 // as HiddenLinks of pause.Config; not nil

	Identities func() (*fileid.Table, error)
	Times      func() (tasktime.Table, error)
	PIDs       func(context.Context) (procfs.PIDs, error)
}

// CaptureSend captures everything but receive queues; memory is still being
// copied when it returns.
func (s *Snapshot) CaptureSend(ctx context.Context, files *fdtable.Table, o Options, times timing.Parts) error {
	obs := &tree.Obstacles{Retry: true}
	procs := s.Tree.List()
	done, err := s.Memory.Start(ctx, o.Unbuffered, times)
	if err != nil {
		return err
	}
	s.Shared.Containers, s.root = s.Tree.Containers.Containers, s.Tree.Containers.Root
	s.Procs = make([]*Process, len(procs))
	eg := ptrace.NewGroup()
	var mu sync.Mutex // guards obs and times
	if files.Set != nil {
		eg.Go(func() error {
			begin := time.Now()
			err := refusalOf(files.Set.CaptureSend(ctx))
			mu.Lock()
			defer mu.Unlock()
			times["send_queues"] = timing.MS(time.Since(begin))
			return err
		})
	}
	eg.Go(func() error {
		local := &tree.Obstacles{Retry: true}
		begin := time.Now()
		err := files.Capture(ctx, local)
		if err == nil && len(local.List) == 0 && o.Files != job.FilesSave {
			files.Stamp(o.Files)
		}
		mu.Lock()
		times["files"] = timing.MS(time.Since(begin))
		defer mu.Unlock()
		obs.Join(local)
		return err
	})
	for i, q := range procs {
		c, took := &Process{PID: q.PID, Rank: q.Rank}, timing.Parts{}
		s.Procs[i] = c
		eg.Go(func() error {
			local := &tree.Obstacles{Retry: true}
			// Run it all on the tracer's thread: switching threads costs more than it would save.
			err := local.Unsupported(q, q.Tracer.Do(func() error { return s.captureOne(ctx, q, c, files, local, took) }))
			mu.Lock()
			defer mu.Unlock()
			obs.Join(local)
			times.Merge(took)
			if err != nil {
				return fmt.Errorf("rank %d: %w", q.Rank, err)
			}
			return nil
		})
	}
	if err = errors.Join(eg.Wait(), s.Memory.Forked(ctx), obs.Err()); err == nil {
		pc := &podCapture{cfg: o, snap: s, files: files, byKey: map[fdkind.FileKey]int{}}
		err = pc.run(ctx, procs, times)
	}
	if err = errors.Join(err, done()); err != nil {
		s.Memory.CancelCopies()
	}
	return err
}

// captureOne scans the memory of a process and describes it.
func (s *Snapshot) captureOne(ctx context.Context, q *tree.Process, c *Process, files *fdtable.Table, obs *tree.Obstacles, times timing.Parts) (err error) {
	describe := func(maps []procfs.Map) error { return captureMaps(q, c, maps, files, &s.births, obs) }
	if c.Pages, err = s.Memory.Process(ctx, q, &c.Image, describe, obs, times); err != nil || c.Pages == nil {
		return err
	}
	begin := time.Now()
	if err = captureProcess(ctx, q, c, files.MayHaveOwners(q.PID)); err == nil {
		err = notePlacement(ctx, q, c)
	}
	if err == nil {
		err = s.Tree.Refuse(s.Tree.Containers.Translate(q.PID, &c.Image))
	}
	if err == nil && c.Pages.Subreaper() {
		c.Image.Attributes[process.Subreaper] = 1
	}
	times["state"] = timing.MS(time.Since(begin))
	return err
}

// CaptureRecv captures the receive queues.
func (s *Snapshot) CaptureRecv(ctx context.Context, files *fdtable.Table) (err error) {
	if files.Set == nil {
		return nil
	}
	if err := files.Set.CaptureRecv(ctx); err != nil {
		return err
	}
	if s.Record, err = files.Set.Record(); err == nil {
		files.PinSockets()
	}
	return err
}

// Check adds what prevents the capture of q, apart from its descriptors. It keeps nothing.
func Check(ctx context.Context, q *tree.Process, maps []procfs.Map, files *fdtable.Table, obs *tree.Obstacles) error {
	c := &Process{PID: q.PID, Rank: q.Rank}
	if err := captureMaps(q, c, maps, files, &births{}, obs); err != nil {
		return err
	}
	return obs.Unsupported(q, captureProcess(ctx, q, c, files.MayHaveOwners(q.PID)))
}
