package rollback

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/restore"
	"github.com/lampause/lampause/process/socket"
)

// settle puts everything back that comes after the mappings. Ranks share descriptions, so if one rank
// is lost before the descriptions are restored, all are.
func (rb *Rollback) settle(ctx context.Context, back *socket.Restored, times timing.Parts) ([]job.Note, error) {
	if len(rb.lost.ranks) > 0 {
		rb.lost.all(rb.snap, errors.New("it does not go back without the others"))
		return nil, nil
	}
	begin := time.Now()
	t := &survivors{rb: rb, plan: rb.planFiles(rb.live), back: back}
	if err := t.restore(ctx); err != nil {
		rb.lost.all(rb.snap, err)
	} else {
		times["descriptors"], times["finish"] = timing.MS(t.finishing.Sub(begin)), timing.MS(time.Since(t.finishing))
	}
	return t.plan.notes, t.plan.ours.Close()
}

// survivors is the restore.Target of a rollback in place. An error in one process loses only its rank.
type survivors struct {
	rb        *Rollback
	plan      *filePlan
	back      *socket.Restored // nil without TCP
	finishing time.Time        // when FinishProcesses began
}

// restore puts the state back and checks the descriptors a second time. What still differs is an error, as a
// restart may be able to put it back, unless processes outside may be the cause.
func (t *survivors) restore(ctx context.Context) error {
	snap := t.rb.snap
	pod := restore.Pod{
		Descriptions: t.plan.ours, Queues: snap.Shared.Queues, Deleted: snap.Shared.Deleted, SysV: snap.Shared.SysV,
		Live: t.rb.group.PIDs(),
	}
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

func (t *survivors) Inside(_ context.Context, fn func(*ptrace.Frozen) error) error {
	if procs := t.rb.group.List(); len(procs) > 0 && procs[0].Frozen != nil {
		return fn(procs[0].Frozen)
	}
	return nil
}

func (t *survivors) Each(_ context.Context, fn func(*ptrace.Frozen, *image.Process) error) error {
	t.rb.each(func(j *processRollback) error { return fn(j.p.Frozen, &j.c.Image) })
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
	if want := rb.snap.Shared.SysV; want != nil { // contents of segments follow with the other objects
		err := t.Inside(ctx, func(f *ptrace.Frozen) error {
			live, err := f.ReadSysV(ctx)
			if err != nil {
				return fmt.Errorf("system V objects: %w", err)
			}
			return process.RestoreSysV(ctx, f, live, want)
		})
		if err != nil {
			return err
		}
	}
	if err := rb.rollBackObjects(ctx, t.plan); err != nil || len(rb.lost.ranks) > 0 {
		return err
	}
	return finishNames(rb.places, rb.snap.Root(), t.plan)
}

func (t *survivors) FinishProcesses(ctx context.Context) error {
	rb := t.rb
	t.finishing = time.Now()
	rb.each(func(j *processRollback) error { return j.finish(ctx) })
	rb.groups(ctx)
	rb.foreground(ctx)
	return nil
}
