// Package restore holds the order in which the state of a pod returns to an epoch, apart from mappings and
// private memory. A rollback in place (package pause) and a restart (package migrate) both follow it. A new
// step is entered here; a [Target] does only what depends on whether the processes have survived.
package restore

import (
	"context"
	"errors"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// Target is the processes that receive the state.
type Target interface {
	// Inside calls fn with any frozen process in the pod's namespaces.
	Inside(ctx context.Context, fn func(*ptrace.Frozen) error) error
	// Each calls fn for every process, possibly concurrently. It is not used before PrepareProcesses.
	Each(ctx context.Context, fn func(*ptrace.Frozen, *image.Process) error) error
	// SupplyDescriptions hands over the descriptions that survive or come from outside.
	SupplyDescriptions(context.Context) error
	// PrepareProcesses returns when every process exists and has its controlling terminal.
	PrepareProcesses(context.Context) error
	// FinishObjects completes System V objects, shared memory and saved files. No later step changes a file.
	FinishObjects(context.Context) error
	// FinishProcesses calls process.Restore for every process, once its memory is in place.
	FinishProcesses(context.Context) error
}

// Pod is the state that the processes of an epoch share.
type Pod struct {
	Descriptions *process.Descriptions
	Queues       []image.Queue // nil leaves POSIX message queues alone; an empty list removes all
	Deleted      []image.DeletedEntry
	SysV         *image.SysV
	Live         []int                         // pids of the surviving processes; none in a restart
	Late         func(*image.Description) bool // descriptions that PrepareProcesses makes; may be nil
}

// Restore puts the state back, and stops at the first error.
func (p *Pod) Restore(ctx context.Context, t Target) error {
	x := p.Descriptions
	// Surviving processes first close what they opened since the epoch, which may still write to a file.
	// New processes map files that already have their old length.
	inPlace := len(p.Live) > 0
	for _, step := range []func(context.Context) error{
		when(p.Queues != nil, func(ctx context.Context) error {
			return t.Inside(ctx, func(f *ptrace.Frozen) error { return x.RestoreQueues(ctx, f, p.Queues) })
		}),
		func(context.Context) error { return x.RestoreDeleted(x.Root, p.Deleted, p.Live) },
		t.SupplyDescriptions,
		func(context.Context) error { return x.MakeAll(p.Late) },
		when(!inPlace, x.ResetAll),
		t.PrepareProcesses,
		func(ctx context.Context) error { return p.install(ctx, t) },
		when(inPlace, x.ResetAll),
		x.Attach,
		t.FinishObjects,
		func(ctx context.Context) error {
			return t.Each(ctx, func(f *ptrace.Frozen, want *image.Process) error { return process.RestoreSemUndo(ctx, f, p.SysV, want) })
		},
		t.FinishProcesses,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return x.Watch() // last, or our changes to files would generate events
}

func when(needed bool, step func(context.Context) error) func(context.Context) error {
	if needed {
		return step
	}
	return func(context.Context) error { return nil }
}

// install gives the processes their deleted working directories and their descriptors.
func (p *Pod) install(ctx context.Context, t Target) error {
	var mu sync.Mutex
	frozen := map[*image.Process]*ptrace.Frozen{}
	err := t.Each(ctx, func(f *ptrace.Frozen, want *image.Process) error {
		mu.Lock()
		frozen[want] = f
		mu.Unlock()
		return p.Descriptions.EnterDeleted(ctx, f, want)
	})
	if err != nil {
		return err
	}
	return p.Descriptions.Install(ctx, frozen)
}

// Verify follows a Restore that lost no process. It returns the descriptors that still differ, and signals
// the leases that others have broken meanwhile.
func (p *Pod) Verify(ctx context.Context) ([]process.Left, error) {
	left, err := p.Descriptions.Verify(ctx)
	return left, errors.Join(err, p.Descriptions.TellBroken(ctx))
}
