package process

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
)

// moveKernels unmaps everything of the executed program and moves the kernel's
// own mappings to where the image has them, by way of a place that is free
// before and after, since old and new places may overlap.
// Source: vdso(7); arch/x86/entry/vdso/vma.c, vdso_mremap.
func moveKernels(ctx context.Context, f *proc.Frozen, maps []proc.Map, want *image.Process) error {
	now, then := specials(maps), wantedSpecials(want)
	if len(now) != len(then) {
		return fmt.Errorf("%w: the kernel maps %d parts, the image has %d", image.ErrMismatch, len(now), len(then))
	}
	batch := f.Batch(f.Leader())
	park, err := parking(maps, want.Maps, now)
	if err != nil {
		return err
	}
	for i, m := range now {
		if m.Len() != then[i].End-then[i].Start {
			return fmt.Errorf("%w: part %d has %d bytes, in the image %d", image.ErrMismatch, i, m.Len(), then[i].End-then[i].Start)
		}
		batch.Call(unix.SYS_MREMAP, m.Start, m.Len(), m.Len(), unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, park[i])
	}
	for _, m := range maps {
		if !m.Special() {
			batch.Call(unix.SYS_MUNMAP, m.Start, m.Len())
		}
	}
	for i, m := range now {
		batch.Call(unix.SYS_MREMAP, park[i], m.Len(), m.Len(), unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, then[i].Start)
	}
	if err := batch.Run(ctx); err != nil {
		return err
	}
	return f.VDSOMoved()
}

// specials returns the mappings of the kernel, [vvar]... and [vdso], by address.
func specials(maps []proc.Map) []proc.Map {
	var out []proc.Map
	for _, m := range maps {
		if m.Special() && m.Path != "[vsyscall]" {
			out = append(out, m)
		}
	}
	return out
}

func wantedSpecials(p *image.Process) []image.Mapping {
	var out []image.Mapping
	for _, m := range p.Maps {
		if m.Kind == image.MapVDSO || m.Kind == image.MapVVAR {
			out = append(out, m)
		}
	}
	return out
}

// parking returns temporary addresses for parts that overlap neither maps nor anything that the
// image will map.
func parking(maps []proc.Map, wanted []image.Mapping, parts []proc.Map) ([]uint64, error) {
	var used []kernel.Range
	for _, m := range wanted {
		used = append(used, kernel.Range{Start: m.Start, End: m.End})
	}
	for _, m := range maps {
		used = append(used, m.Range)
	}
	slices.SortFunc(used, func(a, b kernel.Range) int {
		if a.Start < b.Start {
			return -1
		}
		return 1
	})
	var size uint64
	for _, m := range parts {
		size += m.Len()
	}
	at := uint64(1 << 20)
	for _, r := range used {
		if r.Start > at && r.Start-at >= size {
			break
		}
		at = max(at, r.End)
	}
	if at+size > 1<<47-1<<21 {
		return nil, errors.New("no room in the address space")
	}
	out := make([]uint64, len(parts))
	for i, m := range parts {
		out[i] = at
		at += m.Len()
	}
	return out, nil
}
