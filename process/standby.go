package process

import (
	"context"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
)

// LayoutBare is the beginning of LayoutAnew, for a process that is built ahead: only the kernel's own pages
// are left, at their addresses in want. Reshape and LayoutRest follow.
//
// Expected errors: those of LayoutAnew.
func LayoutBare(ctx context.Context, f *proc.Frozen, want *image.Process) error {
	if !hasVDSO(want) {
		return fmt.Errorf("%w: the program has no vdso", image.ErrMismatch)
	}
	return f.Tracer().Do(func() error {
		if err := f.Avoid(ctx, ranges(want)); err != nil {
			return err
		}
		maps, err := f.Maps()
		if err != nil {
			return err
		}
		finish, err := moveKernels(ctx, f, maps, want)
		if err != nil {
			return fmt.Errorf("vdso: %w", err)
		}
		return finish()
	})
}

// SameKernelPages reports whether two processes have the kernel's own pages at the same addresses.
func SameKernelPages(a, b *image.Process) bool {
	return slices.EqualFunc(wantedSpecials(a), wantedSpecials(b), func(x, y image.Mapping) bool {
		return x.Start == y.Start && x.End == y.End && x.Kind == y.Kind
	})
}

// Reshape replaces the anonymous mappings have with next, and returns the addresses that kept their
// contents. Each of next continues one of have at most: the kernel does not merge two mappings that both have
// pages, and mremap(2) would refuse the result.
//
// Expected errors: those of proc.Batch.Run; the mappings are then unknown.
func Reshape(ctx context.Context, f *proc.Frozen, have, next []image.Mapping) (kept []kernel.Range, err error) {
	var made []mapStep
	have, next = merged(have), merged(next)
	for i := range next {
		whole, best := kernel.Range{Start: next[i].Start, End: next[i].End}, kernel.Range{}
		for _, h := range have {
			both := kernel.Range{Start: max(h.Start, whole.Start), End: min(h.End, whole.End)}
			if both.Start < both.End && both.Len() > best.Len() && slices.Equal(h.Advice, next[i].Advice) {
				best = both
			}
		}
		fresh := []kernel.Range{whole}
		if best.Len() > 0 {
			kept, fresh = append(kept, best), kernel.Subtract(fresh, []kernel.Range{best})
		}
		for _, r := range fresh {
			made = append(made, mapStep{Range: r, op: opMap, to: &next[i]})
		}
	}
	kept = kernel.Joined(kept)
	var steps []mapStep
	for _, r := range kernel.Subtract(ranges(&image.Process{Maps: have}), kept) {
		steps = append(steps, mapStep{Range: r, op: opUnmap})
	}
	if len(steps)+len(made) == 0 {
		return kept, nil
	}
	return kept, f.Tracer().Do(func() error {
		if err := f.Avoid(ctx, ranges(&image.Process{Maps: next})); err != nil {
			return err
		}
		return remap(ctx, f, append(steps, made...), Backing{}, false)
	})
}

// merged joins the mappings that the kernel would.
func merged(maps []image.Mapping) (out []image.Mapping) {
	for _, m := range maps {
		if k := len(out) - 1; k >= 0 && out[k].End == m.Start && slices.Equal(out[k].Advice, m.Advice) {
			out[k].End = m.End
		} else {
			out = append(out, m)
		}
	}
	return out
}

// LayoutRest completes LayoutBare. made selects the mappings of want that Reshape has made.
//
// Expected errors: those of LayoutAnew.
func LayoutRest(ctx context.Context, f *proc.Frozen, want *image.Process, from Backing, made func(*image.Mapping) bool) error {
	return f.Tracer().Do(func() error {
		if err := f.Avoid(ctx, ranges(want)); err != nil {
			return err
		}
		if err := remap(ctx, f, mapAll(want, made), from, false); err != nil {
			return err
		}
		return finishLayout(ctx, f, want)
	})
}
