package snapshot

import (
	"context"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/kernel"
)

// Increment lists the memory of the tentative epoch that is unchanged since the committed epoch. The
// committed image has it, so it need not be written again.
type Increment struct {
	same    map[int][]kernel.Range
	objects map[int][]kernel.Range // by number
}

// Since asks the trackers which memory of s, whose copy is complete, is unchanged since before.
// Anything unknown counts as changed.
func (s *Snapshot) Since(before *Snapshot) Increment {
	inc := Increment{same: map[int][]kernel.Range{}}
	s.eachPair(before, func(c, was *Process) { inc.add(c, c.Pages.Unwritten(was.Pages)) })
	return inc
}

// eachPair calls fn for the processes that both snapshots have.
func (s *Snapshot) eachPair(before *Snapshot, fn func(c, was *Process)) {
	for _, c := range s.Procs {
		if k := slices.IndexFunc(before.Procs, func(o *Process) bool { return o.PID == c.PID && o.Image.PID == c.Image.PID }); k >= 0 {
			fn(c, before.Procs[k])
		}
	}
}

func (inc *Increment) add(c *Process, same []kernel.Range) {
	if len(same) > 0 {
		inc.same[c.PID] = kernel.Joined(append(same, inc.same[c.PID]...))
	}
}

// Compare completes inc with memory whose writes are not tracked: what processes share, and huge pages that
// they are likely to write. The two copies are compared instead, while the program runs.
func (inc *Increment) Compare(snap, before *Snapshot) {
	inc.objects = map[int][]kernel.Range{}
	var mu sync.Mutex // guards inc
	var eg errgroup.Group
	eg.SetLimit(runtime.GOMAXPROCS(0))
	compare := func(equal func() []kernel.Range, add func([]kernel.Range)) {
		eg.Go(func() error {
			if same := equal(); len(same) > 0 {
				mu.Lock()
				defer mu.Unlock()
				add(same)
			}
			return nil
		})
	}
	snap.eachPair(before, func(c, was *Process) {
		compare(func() []kernel.Range { return c.Pages.EqualUnprotected(was.Pages) }, func(same []kernel.Range) { inc.add(c, same) })
	})
	for i, o := range snap.Objects[:min(len(snap.Objects), len(before.Objects))] {
		if was := before.Objects[i]; o.Key == was.Key {
			compare(func() []kernel.Range { return o.Pages.EqualPages(was.Pages) }, func(same []kernel.Range) { inc.objects[i+1] = same })
		}
	}
	_ = eg.Wait() // none fails
}

// bytes returns how much of the memory of snap has to be written.
func (inc *Increment) bytes(snap *Snapshot) (sum int64) {
	for _, c := range snap.Procs {
		sum += c.Pages.Bytes() - kernel.Total(inc.same[c.PID])
	}
	for i, o := range snap.Objects {
		sum += o.Pages.Bytes() - kernel.Total(inc.objects[i+1])
	}
	return sum
}

// eachChanged passes the memory that bytes counts to see.
func (inc *Increment) eachChanged(ctx context.Context, snap *Snapshot, see func([]byte) error) error {
	for _, c := range snap.Procs {
		if err := c.Pages.EachBut(ctx, inc.same[c.PID], see); err != nil {
			return err
		}
	}
	for i, o := range snap.Objects {
		if err := o.Pages.EachBut(ctx, inc.objects[i+1], see); err != nil {
			return err
		}
	}
	return nil
}

// Shares reports whether any memory is unchanged.
func (inc *Increment) Shares() bool { return len(inc.same)+len(inc.objects) > 0 }
