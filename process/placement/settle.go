package placement

import (
	"context"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// moveBytes is how much one goroutine moves at a time.
const moveBytes = 16 << 20

// Settle moves the pages of rebuilt processes and their objects that are not on their nodes, until ctx ends.
// own and shared return the ascending pages of a process and of an object.
func Settle(ctx context.Context, procs []Process, objects []image.Object, own func(Process) []kernel.Range, shared func(id int) []kernel.Range) {
	if !here().hasSeveral() {
		return
	}
	var looks, moves errgroup.Group
	looks.SetLimit(runtime.GOMAXPROCS(0))
	moves.SetLimit(runtime.GOMAXPROCS(0))
	settle := func(v view, p *image.Placement) {
		looks.Go(func() error {
			want := Of(p)
			if len(want) == 0 {
				return nil
			}
			for _, r := range kernel.Pieces(misplaced(v.present, v.sample(), want), moveBytes) {
				if ctx.Err() == nil {
					moves.Go(func() error { v.move(r, want); return nil })
				}
			}
			return nil
		})
	}
	for _, p := range procs {
		settle(view{pid: p.PID, present: own(p)}, p.Image.Placement)
	}
	for id, views := range objectViews(procs, shared) {
		for _, v := range views {
			settle(v, objects[id-1].Placement)
		}
	}
	_, _ = looks.Wait(), moves.Wait() // nothing fails
}

// Bind gives the mappings of a process the policies that they had. It follows the writing of their pages, which a
// policy that permits only a full node would fail.
//
// Expected errors: those of ptrace.Batch.RunAll.
func Bind(ctx context.Context, f *ptrace.Frozen, p *image.Placement) error {
	if p == nil {
		return nil
	}
	for some := range slices.Chunk(p.Policies, batchPolicies) {
		b := f.Batch(f.Leader())
		for _, r := range some {
			if len(r.Policy) > 0 {
				mask := append(slices.Clone(r.Policy[1:]), 0)
				b.Call(unix.SYS_MBIND, r.Start, r.End-r.Start, r.Policy[0], b.Words(mask...), uint64(64*len(mask)), 0)
			}
		}
		if err := b.RunAll(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Seats returns a processor for each thread of procs that may run on several nodes, by its id in the image. It is
// on the node where the thread ran last, and the threads of a node take turns.
func Seats(procs []Process) map[int]int { return here().seats(procs) }

func (h machine) seats(procs []Process) map[int]int {
	seats, taken := map[int]int{}, map[int]int{}
	for _, p := range procs {
		if p.Image.Placement == nil || len(p.Image.Placement.Threads) != len(p.Image.Threads) {
			continue
		}
		for i, t := range p.Image.Placement.Threads {
			thread := &p.Image.Threads[i]
			if own := common(h.cpus[t.Last], members(thread.Affinity)); len(t.Allowed) > 1 && len(own) > 0 {
				seats[thread.TID] = own[taken[t.Last]%len(own)]
				taken[t.Last]++
			}
		}
	}
	return seats
}
