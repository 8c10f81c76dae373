// Package rollback returns frozen, live processes to a snapshot, and leaves them frozen.
//
// [Rollback.Clear] makes all checks, and then removes the processes and names that the epoch did not have. The
// caller scans the descriptors that are left. [Rollback.Run] ends newer threads, restores mappings and pages, and
// hands over to package restore, whose order it shares with a restart.
package rollback

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/socket"
)

// ErrLost means that a rank could not be put back and must be restored from its image.
var ErrLost = errors.New("not possible in place, so the processes have to restart from the checkpoint")

// Options say what happens to files. pause.Config explains the fields.
type Options struct {
	Files  job.FilePolicy
	Own    snapshot.Dirs
	Undone func(path string) bool
	Permit process.Permit
	Guard  func() process.Guard
	Undo   func(ctx context.Context) error

	Scratch    *scratch.Tracker   // may be nil
	Abstract   *netnames.Abstract // likewise
	FilesFreed bool               // the caller has called Tree.FreeFiles
}

// Result is the outcome of Run.
type Result struct {
	Bytes int64      // of memory that was put back
	Notes []job.Note // what is not as it was
	Lost  []job.Rank
}

// Rollback is one return of a pod's processes to an epoch. It lives for one step, and knows nothing
// of the phases or the other epochs of the Pod.
type Rollback struct {
	cfg    Options
	group  *tree.Tree
	pool   *memory.Pool
	mapped *inputs.Cache
	snap   *snapshot.Snapshot
	lost   *losses
	places map[string]bool    // those that are rolled back, since Clear
	jobs   []*processRollback // one for each process, since plan
	live   *fdtable.Table     // what the processes have open now; nil for Load

	segments sync.Mutex // lets one process at a time recreate a System V segment
	same     sync.Map   // each image.MappedFile that sameFile has accepted: the ranks map the same files
}

// New returns a rollback to snap.
func New(snap *snapshot.Snapshot, pool *memory.Pool, mapped *inputs.Cache, o Options) *Rollback {
	return &Rollback{cfg: o, group: snap.Tree, pool: pool, mapped: mapped, snap: snap, lost: &losses{}}
}

// Clear checks that the way back is open, and then removes what the epoch did not have: open RDMA
// adapters, changes to files, processes, and names in the program's own directories.
//
// Expected errors: *tree.Refusal, when nothing was touched; ErrLost.
func (rb *Rollback) Clear(ctx context.Context) (lost []job.Rank, _ error) {
	rb.selectPlaces()
	if err := rb.checkBack(ctx); err != nil {
		return rb.lost.ranks, err
	}
	if err := rb.stopDevices(ctx); err != nil {
		return rb.lost.ranks, err
	}
	if !rb.cfg.FilesFreed {
		if err := rb.group.FreeFiles(ctx); err != nil {
			return rb.lost.ranks, err
		}
	}
	if err := rb.undoFiles(ctx); err != nil {
		return rb.lost.ranks, err
	}
	if err := errors.Join(rb.endStrangers(ctx), rb.forgetEnded(ctx)); err != nil {
		return rb.lost.ranks, err
	}
	if err := rb.rollBackScratch(ctx); err != nil {
		rb.lost.all(rb.snap, err)
	}
	rb.followNames()
	return rb.lost.ranks, rb.lost.err()
}

// plan matches the processes of the snapshot with the live ones.
func (rb *Rollback) plan(live *fdtable.Table) {
	rb.live = live
	rb.same.Clear() // files may have been put back since
	for _, c := range rb.snap.Procs {
		rb.jobs = append(rb.jobs, &processRollback{rb: rb, p: rb.group.Known(c.PID), c: c, times: timing.Parts{}})
	}
}

// Run restores the processes, whose descriptors are live, after Clear. connections is called while the mappings
// are put back; it returns nil without TCP.
//
// Expected errors: ErrLost; the ranks that are not in Result.Lost are rolled back then.
func (rb *Rollback) Run(ctx context.Context, live *fdtable.Table, ahead Loaded, connections func() (*socket.Restored, error), times timing.Parts) (r Result, err error) {
	if err := live.EndLeases(); err != nil {
		return r, err
	}
	rb.plan(live)
	var wg sync.WaitGroup
	var back *socket.Restored
	begin := time.Now()
	wg.Go(func() { back, err = connections() })
	rb.each(func(j *processRollback) error {
		j.since = ahead[j.c.PID]
		return j.layout(ctx)
	})
	wg.Wait()
	times["layout"] = timing.MS(time.Since(begin))
	if err == nil {
		r.Notes, err = rb.settle(ctx, back, times)
	}
	// Wait in any case, because the copy is about to be freed. These errors concern only lost ranks.
	var werr error
	for _, j := range rb.jobs {
		werr = errors.Join(werr, j.waitPages())
	}
	if err != nil {
		return r, errors.Join(err, werr)
	}
	if back != nil {
		rb.snap.Follow(back.Record())
	}
	for _, j := range rb.jobs {
		r.Bytes += kernel.Total(j.written)
		r.Notes = append(r.Notes, j.notes...)
		times.Merge(j.times)
	}
	r.Lost = rb.lost.ranks
	return r, rb.lost.err()
}

// each runs fn for all jobs of ranks that are not lost, at the same time.
func (rb *Rollback) each(fn func(j *processRollback) error) {
	ptrace.Each(rb.jobs, func(_ int, j *processRollback) {
		if rb.lost.has(j.c.Rank) {
			return
		}
		if err := fn(j); err != nil {
			rb.lost.add(j.c.Rank, err)
		}
	})
}
