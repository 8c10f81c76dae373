package snapshot

import (
	"context"
	"slices"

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
	for _, c := range s.Procs {
		k := slices.IndexFunc(before.Procs, func(o *Process) bool { return o.PID == c.PID && o.Image.PID == c.Image.PID })
		if k < 0 {
			continue
		}
		if same := c.Pages.Unwritten(before.Procs[k].Pages); len(same) > 0 {
			inc.same[c.PID] = same
		}
	}
	return inc
}

// CompareObjects completes inc with memory that processes share. Any process that maps it may write to
// it, so writes are not tracked; the two copies are compared instead, while the program runs.
func (inc *Increment) CompareObjects(snap, before *Snapshot) {
	inc.objects = map[int][]kernel.Range{}
	for i, o := range snap.Objects[:min(len(snap.Objects), len(before.Objects))] {
		if o.Key != before.Objects[i].Key {
			continue
		}
		if same := o.Pages.EqualPages(before.Objects[i].Pages); len(same) > 0 {
			inc.objects[i+1] = same
		}
	}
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
