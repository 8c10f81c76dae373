package process

import (
	"context"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// LayoutBare is the beginning of LayoutAnew, for a process that is built ahead: only the kernel's own pages
// are left, at their addresses in want. Reshape and LayoutRest follow.
//
// Expected errors: those of LayoutAnew.
func LayoutBare(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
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

// Ahead returns the mappings to make for the anonymous ones of want that made selects. Each becomes its whole span,
// so that LayoutRest can cut the others from it. Only advice on huge pages, which must precede the contents, keeps
// a span in parts.
func Ahead(want *image.Process, made func(*image.Mapping) bool) (list []image.Mapping) {
	var selected []image.Mapping
	var advised []kernel.Range
	for _, m := range want.Maps {
		if !made(&m) {
			continue
		}
		m.Advice = slices.DeleteFunc(slices.Clone(m.Advice), func(flag string) bool { return flag != "hg" && flag != "nh" && flag != "nr" })
		if selected = append(selected, m); len(advise(m.Advice, nil)) > 0 {
			advised = append(advised, rangeOf(&m))
		}
	}
	spans := anonymousSpans(want)
	for _, m := range selected {
		i := slices.IndexFunc(spans, func(s span) bool { return s.Contains(m.Start) })
		if i >= 0 && !overlaps(advised, spans[i].Start, spans[i].End) {
			m.Start, m.End = spans[i].Start, spans[i].End
		}
		if len(list) == 0 || list[len(list)-1].Start != m.Start {
			list = append(list, m)
		}
	}
	return list
}

// Reshape replaces the anonymous mappings have with next, and returns the addresses that kept their
// contents. Each of next continues one of have at most: the kernel does not merge two mappings that both have
// pages, and mremap(2) would refuse the result.
//
// Expected errors: those of ptrace.Batch.Run; the mappings are then unknown.
func Reshape(ctx context.Context, f *ptrace.Frozen, have, next []image.Mapping) (kept []kernel.Range, err error) {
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
			s := mapStep{Range: r, op: opSpan, to: &next[i]}
			if len(advise(s.to.Advice, nil)) > 0 {
				s.op = opMap
			}
			made = append(made, s)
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
		if err := remap(ctx, f, steps, Backing{}, false); err != nil {
			return err
		}
		return remap(ctx, f, made, Backing{}, false)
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

// LayoutRest completes LayoutBare. Reshape has made the result of Ahead for want and made.
//
// Expected errors: those of LayoutAnew.
func LayoutRest(ctx context.Context, f *ptrace.Frozen, want *image.Process, from Backing, made func(*image.Mapping) bool) error {
	return f.Tracer().Do(func() error {
		if err := f.Avoid(ctx, ranges(want)); err != nil {
			return err
		}
		ahead := ranges(&image.Process{Maps: Ahead(want, made)})
		there := func(m *image.Mapping) bool { return inUse(m) && overlaps(ahead, m.Start, m.End) }
		steps := withSpans(mapAll(want, there), want)
		for i := range want.Maps {
			if m := &want.Maps[i]; there(m) {
				steps = append(steps, mapStep{Range: rangeOf(m), op: opShape, to: m})
			}
		}
		for _, hole := range kernel.Subtract(ahead, ranges(want)) {
			steps = append(steps, mapStep{Range: hole, op: opUnmap})
		}
		if err := remap(ctx, f, steps, from, false); err != nil {
			return err
		}
		return finishLayout(ctx, f, want)
	})
}
