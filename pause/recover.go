package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/state/restore"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
)

// podRollback is one return of a pod's processes to an epoch. It lives for one step, and knows nothing
// of the phases or the other epochs of the Pod.
type podRollback struct {
	cfg    *Config
	group  *tree.Tree
	pool   *memory.Pool
	mapped *inputs.Cache
	snap   *snapshot
	lost   *losses
	jobs   []*processRollback // one for each process, since plan
}

func (p *Pod) newRollback(snap *snapshot) *podRollback {
	return &podRollback{cfg: &p.cfg, group: p.group, pool: p.pool, mapped: p.files, snap: snap, lost: &losses{}}
}

// rollback puts all processes back to the committed epoch.
func (p *Pod) rollback(ctx context.Context, a args, r *Report) error {
	snap, ahead := p.committed, p.loaded
	p.loaded = loaded{}
	if snap == nil || !snap.whole {
		return ErrUnknownEpoch
	}
	if ahead.snap != snap {
		ahead = loaded{}
	}
	if err := p.endRecovery(); err != nil { // of a recovery that failed half-way
		return err
	}
	rb := p.newRollback(snap)
	if err := rb.clear(ctx); err != nil {
		r.LostRanks = rb.lost.ranks
		return err
	}
	inv, err := p.look(ctx, &tree.Obstacles{}) // obstacles are ignored: the rollback discards their cause
	if err != nil {
		return err
	}
	p.inventory = inv
	if err := inv.files.EndLeases(); err != nil {
		return err
	}
	rb.plan(inv.files)
	if p.back, err = rb.layout(ctx, inv, ahead, a.generation, r); err == nil {
		err = rb.settle(ctx, inv.files, p.back, r)
	}
	// Wait in any case, because the copy is about to be freed. These errors concern only lost ranks.
	if werr := waitAll(rb.jobs); err != nil {
		return errors.Join(err, werr)
	}
	if p.back != nil {
		snap.follow(p.back.Record())
	}
	return rb.report(r)
}

// clear checks that the way back is open, and then removes what the epoch did not have: changes to
// files, processes, and names in the program's own directories.
func (rb *podRollback) clear(ctx context.Context) error {
	if err := rb.checkBack(ctx); err != nil {
		return err
	}
	if !rb.cfg.undoesFirst() {
		if err := rb.group.FreeFiles(ctx); err != nil {
			return err
		}
	}
	if rb.cfg.Undo != nil {
		if err := rb.cfg.Undo(ctx); err != nil {
			return err
		}
	}
	if err := errors.Join(rb.endStrangers(ctx), rb.forgetEnded(ctx)); err != nil {
		return err
	}
	if err := ownDirs(rb.cfg.Own).rollBackNames(rb.snap.root(rb.group), rb.snap); err != nil {
		rb.lost.all(rb.snap, err)
	}
	rb.followNames()
	return rb.lost.err()
}

// plan matches the processes of the snapshot with the live ones.
func (rb *podRollback) plan(live *fdtable.Table) {
	for _, c := range rb.snap.procs {
		rb.jobs = append(rb.jobs, &processRollback{
			p: rb.group.Known(c.pid), pool: rb.pool, c: c, snap: rb.snap, live: live, undone: rb.cfg.Undone, workers: rb.pool.Workers(len(rb.snap.procs)), times: map[string]float64{},
		})
	}
}

// layout puts the mappings back and, meanwhile, the connections. Pages are still being written when it returns.
func (rb *podRollback) layout(ctx context.Context, inv *inventory, ahead loaded, generation uint64, r *Report) (back *stream.Restored, err error) {
	var wg sync.WaitGroup
	begin := time.Now()
	if rb.cfg.Streams != nil && rb.snap.record != nil {
		wg.Go(func() {
			back, err = rb.cfg.Streams.Restore(ctx, rb.snap.record, inv.set, generation)
			inv.set = nil // Restored closes it
		})
	}
	each(rb.jobs, rb.lost, func(j *processRollback) error {
		j.loaded = ahead.ranges[j.c.pid]
		return j.layout(ctx)
	})
	wg.Wait()
	r.TimesMS["layout"] = timing.MS(time.Since(begin))
	return back, err
}

// report adds what each process took to r, and returns why ranks were lost.
func (rb *podRollback) report(r *Report) error {
	for _, j := range rb.jobs {
		r.Bytes += j.bytes
		r.Notes = append(r.Notes, j.notes...)
		timing.Parts(r.TimesMS).Merge(j.times)
	}
	r.LostRanks = rb.lost.ranks
	return rb.lost.err()
}

// settle puts everything back that comes after the mappings. Ranks share descriptions, so if one rank
// is lost before the descriptions are restored, all are.
func (rb *podRollback) settle(ctx context.Context, live *fdtable.Table, back *stream.Restored, r *Report) error {
	if len(rb.lost.ranks) > 0 {
		rb.lost.all(rb.snap, errors.New("it does not go back without the others"))
		return nil
	}
	begin := time.Now()
	t := &survivors{rb: rb, plan: rb.planFiles(live), back: back}
	if err := t.restore(ctx); err != nil {
		rb.lost.all(rb.snap, err)
	} else {
		r.TimesMS["descriptors"], r.TimesMS["finish"] = timing.MS(t.finishing.Sub(begin)), timing.MS(time.Since(t.finishing))
	}
	r.Notes = t.plan.notes
	return t.plan.ours.Close()
}

// survivors is the restore.Target of a rollback in place. An error in one process loses only its rank.
type survivors struct {
	rb        *podRollback
	plan      *filePlan
	back      *stream.Restored // nil without TCP
	finishing time.Time        // when FinishProcesses began
}

// restore puts the state back and checks the descriptors a second time. What still differs is an error, as a
// restart may be able to put it back, unless processes outside may be the cause.
func (t *survivors) restore(ctx context.Context) error {
	snap := t.rb.snap
	pod := restore.Pod{Descriptions: t.plan.ours, Queues: snap.queues, Deleted: snap.deleted, SysV: snap.sysv, Live: t.rb.group.PIDs()}
	if err := pod.Restore(ctx, t); err != nil || len(t.rb.lost.ranks) > 0 {
		return err
	}
	left, err := pod.Verify(ctx)
	for _, l := range left {
		if l.Shared {
			t.plan.note(l.Note(""))
		} else {
			err = errors.Join(err, errors.New(l.What))
		}
	}
	return err
}

func (t *survivors) Inside(_ context.Context, fn func(*proc.Frozen) error) error {
	if procs := t.rb.group.List(); len(procs) > 0 && procs[0].Frozen != nil {
		return fn(procs[0].Frozen)
	}
	return nil
}

func (t *survivors) Each(_ context.Context, fn func(*proc.Frozen, *image.Process) error) error {
	each(t.rb.jobs, t.rb.lost, func(j *processRollback) error { return fn(j.p.Frozen, &j.c.image) })
	return nil
}

func (t *survivors) SupplyDescriptions(ctx context.Context) error {
	return t.plan.Supply(ctx, t.back)
}

func (t *survivors) PrepareProcesses(ctx context.Context) error {
	return t.plan.Control(ctx)
}

func (t *survivors) FinishObjects(ctx context.Context) error {
	rb := t.rb
	if err := rb.rollBackSysV(ctx); err != nil {
		return err
	}
	if err := rb.rollBackObjects(ctx, t.plan); err != nil || len(rb.lost.ranks) > 0 {
		return err
	}
	return ownDirs(rb.cfg.Own).finishNames(rb.snap.root(rb.group), t.plan)
}

func (t *survivors) FinishProcesses(ctx context.Context) error {
	rb := t.rb
	t.finishing = time.Now()
	each(rb.jobs, rb.lost, func(j *processRollback) error { return j.finish(ctx) })
	rb.groups(ctx)
	foreground(ctx, rb.snap, rb.jobs, rb.lost)
	return nil
}

// losses collects the ranks that could not be put back.
type losses struct {
	mu    sync.Mutex
	ranks []job.Rank
	errs  []error
}

func (l *losses) add(rank job.Rank, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.ranks, rank) {
		l.ranks = append(l.ranks, rank)
		slices.Sort(l.ranks)
	}
	l.errs = append(l.errs, fmt.Errorf("rank %d: %w", rank, err))
}

// all marks every rank of snap as lost, unless it already is.
func (l *losses) all(snap *snapshot, err error) {
	for _, c := range snap.procs {
		if !l.has(c.rank) {
			l.add(c.rank, err)
		}
	}
}

func (l *losses) has(rank job.Rank) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.ranks, rank)
}

func (l *losses) err() error {
	if len(l.ranks) == 0 {
		return nil
	}
	return errors.Join(append([]error{ErrLost}, l.errs...)...)
}

// each runs fn for all jobs of ranks that are not lost, at the same time.
func each(jobs []*processRollback, lost *losses, fn func(j *processRollback) error) {
	var wg sync.WaitGroup
	for _, j := range jobs {
		if lost.has(j.c.rank) {
			continue
		}
		wg.Go(func() {
			if err := fn(j); err != nil {
				lost.add(j.c.rank, err)
			}
		})
	}
	wg.Wait()
}

// waitAll waits for memory that is still being written, before an error is
// returned.
func waitAll(jobs []*processRollback) error {
	var errs []error
	for _, j := range jobs {
		errs = append(errs, j.waitPages())
	}
	return errors.Join(errs...)
}

// endStrangers ends processes that were forked after the epoch, and has their parents reap them.
func (rb *podRollback) endStrangers(ctx context.Context) error {
	known := map[int]bool{}
	for _, c := range rb.snap.procs {
		known[c.pid] = true
	}
	procs := rb.group.List()
	for i := len(procs) - 1; i >= 0; i-- { // children before parents
		q := procs[i]
		if known[q.PID] || q.Frozen == nil {
			continue
		}
		st, err := proc.ReadStatus(q.PID)
		if err != nil {
			return err
		}
		if err := q.Frozen.Kill(); err != nil {
			return err
		}
		parent := rb.group.Known(q.Parent)
		rb.group.Forget(q)
		if parent == nil || parent.Frozen == nil || !known[parent.PID] {
			continue
		}
		if err := parent.Frozen.Reap(ctx, st.Inner()); err != nil {
			return err
		}
	}
	return nil
}

// release resumes the connections and then the ranks.
func (p *Pod) release(ctx context.Context, r *Report) error {
	begin := time.Now()
	if p.back != nil {
		if err := p.back.Release(ctx); err != nil {
			return err
		}
	}
	r.TimesMS["refill"] = timing.MS(time.Since(begin))
	return errors.Join(p.endRecovery(), p.endStall(ctx))
}

// endRecovery closes our duplicates of the sockets.
func (p *Pod) endRecovery() error {
	var err error
	if p.back != nil {
		err = p.back.Close()
		p.back = nil
	}
	if p.inventory != nil {
		err = errors.Join(err, p.inventory.close())
		p.inventory = nil
	}
	return err
}
