package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
)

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
	lost := &losses{}
	if err := p.checkBack(ctx, snap, lost); err != nil {
		r.LostRanks = lost.ranks
		return err
	}
	if p.cfg.Undo != nil {
		if err := p.cfg.Undo(ctx); err != nil {
			return err
		}
	}
	if err := errors.Join(p.endStrangers(ctx, snap), p.forgetEnded(ctx, snap)); err != nil {
		return err
	}
	if err := p.undoNames(snap); err != nil {
		lost.all(snap, err)
		r.LostRanks = lost.ranks
		return lost.err()
	}
	obs := &obstacles{}
	inv, err := p.look(ctx, obs) // obstacles are ignored: the rollback discards their cause
	if err != nil {
		return err
	}
	p.inventory = inv
	if err := inv.files.endLeases(snap); err != nil {
		return err
	}
	var wg sync.WaitGroup
	var backErr error
	begin := time.Now()
	if p.cfg.Streams != nil && snap.record != nil {
		wg.Go(func() {
			p.back, backErr = p.cfg.Streams.Restore(ctx, snap.record, inv.set, a.generation)
			inv.set = nil // Restored closes it
		})
	}
	jobs := p.rollbackJobs(snap, inv.files)
	each(jobs, lost, func(j *undo) error {
		j.loaded = ahead.ranges[j.c.pid]
		return j.layout(ctx)
	})
	wg.Wait()
	r.TimesMS["layout"] = ms(time.Since(begin))
	if backErr != nil {
		return errors.Join(backErr, waitAll(jobs))
	}
	if err := p.settle(ctx, snap, jobs, lost, r); err != nil {
		return errors.Join(err, waitAll(jobs))
	}
	_ = waitAll(jobs) // errors concern only lost ranks; wait because the copy is about to be freed
	if p.back != nil {
		snap.follow(p.back.Record())
	}
	for _, j := range jobs {
		r.Bytes += j.bytes
		r.Notes = append(r.Notes, j.notes...)
		r.merge(j.times)
	}
	r.LostRanks = lost.ranks
	return lost.err()
}

// settle puts everything back that comes after the mappings. Ranks share descriptions, so if one rank
// is lost before the descriptions are restored, all are.
func (p *Pod) settle(ctx context.Context, snap *snapshot, jobs []*undo, lost *losses, r *Report) (err error) {
	if len(lost.ranks) > 0 {
		lost.all(snap, errors.New("it does not go back without the others"))
		return nil
	}
	begin := time.Now()
	plan := planFiles(snap, jobs, p.inventory.files, p.back)
	defer func() {
		r.Notes, err = plan.notes, errors.Join(err, plan.ours.Close())
	}()
	plan.noteSince()
	if err := p.files(ctx, plan, jobs, lost); err != nil {
		lost.all(snap, err)
		return nil
	}
	r.TimesMS["descriptors"] = ms(time.Since(begin))
	begin = time.Now()
	each(jobs, lost, func(j *undo) error { return j.finish(ctx) })
	p.groups(ctx, jobs, lost)
	foreground(ctx, snap, jobs, lost)
	if len(lost.ranks) == 0 {
		if err := plan.verify(ctx); err != nil {
			lost.all(snap, err)
		}
	}
	r.TimesMS["finish"] = ms(time.Since(begin))
	return nil
}

// files puts descriptors, System V objects and contents back.
func (p *Pod) files(ctx context.Context, plan *filePlan, jobs []*undo, lost *losses) error {
	snap := plan.snap
	if err := p.undoQueues(ctx, snap, plan.ours); err != nil {
		return err
	}
	if err := plan.ours.RestoreDeleted(snap.root(p.group), snap.deleted, p.group.pids()); err != nil {
		return err
	}
	each(jobs, lost, func(j *undo) error { return plan.ours.EnterDeleted(ctx, j.p.frozen, &j.c.image) })
	if err := plan.descriptors(ctx, jobs); err != nil {
		return err
	}
	if err := p.undoSysV(ctx, snap); err != nil {
		return err
	}
	each(jobs, lost, func(j *undo) error { return process.RestoreSemUndo(ctx, j.p.frozen, snap.sysv, &j.c.image) })
	err := p.undoObjects(ctx, plan, jobs, lost)
	if err == nil && len(lost.ranks) == 0 {
		err = p.finishNames(plan)
	}
	if err != nil {
		return err
	}
	return plan.ours.Watch() // last, or our changes to files would generate events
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

// rollbackJobs matches the processes of the snapshot with the live ones.
func (p *Pod) rollbackJobs(snap *snapshot, live *fileTable) []*undo {
	var jobs []*undo
	for _, c := range snap.procs {
		jobs = append(jobs, &undo{
			p: p.group.procs[c.pid], c: c, snap: snap, live: live, workers: p.workers(len(snap.procs)), times: map[string]float64{},
		})
	}
	return jobs
}

// each runs fn for all jobs of ranks that are not lost, at the same time.
func each(jobs []*undo, lost *losses, fn func(j *undo) error) {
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
func waitAll(jobs []*undo) error {
	var errs []error
	for _, j := range jobs {
		errs = append(errs, j.waitPages())
	}
	return errors.Join(errs...)
}

// endStrangers ends processes that were forked after the epoch, and has their parents reap them.
func (p *Pod) endStrangers(ctx context.Context, snap *snapshot) error {
	known := map[int]bool{}
	for _, c := range snap.procs {
		known[c.pid] = true
	}
	procs := p.group.list()
	for i := len(procs) - 1; i >= 0; i-- { // children before parents
		q := procs[i]
		if known[q.pid] || q.frozen == nil {
			continue
		}
		st, err := proc.ReadStatus(q.pid)
		if err != nil {
			return err
		}
		if err := q.frozen.Kill(); err != nil {
			return err
		}
		parent := p.group.procs[q.parent]
		p.group.forget(q)
		if parent == nil || parent.frozen == nil || !known[parent.pid] {
			continue
		}
		if err := parent.frozen.Reap(ctx, st.Inner()); err != nil {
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
	r.TimesMS["refill"] = ms(time.Since(begin))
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
