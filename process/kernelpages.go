package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// moveKernels unmaps everything of the executed program and moves the kernel's
// own mappings to where the image has them, by way of a place that is free
// before and after, since old and new places may overlap. finish unmaps those that the program had
// unmapped: injection needs the vdso until the program's code is there.
// Source: vdso(7); arch/x86/entry/vdso/vma.c, vdso_mremap.
func moveKernels(ctx context.Context, f *ptrace.Frozen, maps []procfs.Map, want *image.Process) (finish func() error, err error) {
	now, then := specials(maps), wantedSpecials(want)
	park, err := parking(maps, want.Maps, now)
	if err != nil {
		return nil, err
	}
	batch := f.Batch(f.Leader())
	for i, m := range now {
		batch.Call(unix.SYS_MREMAP, m.Start, m.Len(), m.Len(), unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, park[i])
	}
	for _, m := range maps {
		if !m.Special() {
			batch.Call(unix.SYS_MUNMAP, m.Start, m.Len())
		}
	}
	var unwanted []kernel.Range
	for i, m := range now {
		if v, _ := Describe(&m); len(then) == 0 || then[0].Kind != v.Kind || then[0].End-then[0].Start != m.Len() {
			unwanted = append(unwanted, kernel.Range{Start: park[i], End: park[i] + m.Len()})
			continue
		}
		batch.Call(unix.SYS_MREMAP, park[i], m.Len(), m.Len(), unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, then[0].Start)
		then = then[1:]
	}
	if len(then) > 0 {
		return nil, fmt.Errorf("%w: the kernel maps no %s of %d bytes", image.ErrMismatch, then[0].Kind, then[0].End-then[0].Start)
	}
	if err := batch.Run(ctx); err != nil {
		return nil, err
	}
	return func() error { return unmapKernels(ctx, f, unwanted) }, f.VDSOMoved()
}

func unmapKernels(ctx context.Context, f *ptrace.Frozen, parts []kernel.Range) error {
	if len(parts) == 0 {
		return nil
	}
	b := f.Batch(f.Leader())
	for _, r := range parts {
		b.Call(unix.SYS_MUNMAP, r.Start, r.Len())
	}
	return errors.Join(b.Run(ctx), f.VDSOMoved())
}

// hasVDSO reports whether the program has kept its vdso.
func hasVDSO(p *image.Process) bool {
	return slices.ContainsFunc(p.Maps, func(m image.Mapping) bool { return m.Kind == image.MapVDSO })
}

// specials returns the mappings of the kernel, [vvar]... and [vdso], by address.
func specials(maps []procfs.Map) []procfs.Map {
	return slices.DeleteFunc(slices.Clone(maps), func(m procfs.Map) bool { return !m.Special() || m.Path == "[vsyscall]" })
}

func wantedSpecials(p *image.Process) []image.Mapping {
	return slices.DeleteFunc(slices.Clone(p.Maps), func(m image.Mapping) bool { return m.Kind != image.MapVDSO && m.Kind != image.MapVVAR })
}

// parking returns temporary addresses for parts that overlap neither maps nor anything that the
// image will map.
func parking(maps []procfs.Map, wanted []image.Mapping, parts []procfs.Map) ([]uint64, error) {
	var used []kernel.Range
	for _, m := range wanted {
		used = append(used, kernel.Range{Start: m.Start, End: m.End})
	}
	for _, m := range maps {
		used = append(used, m.Range)
	}
	slices.SortFunc(used, func(a, b kernel.Range) int { return cmp.Compare(a.Start, b.Start) })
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
	if at+size > arch.AddressLimit-1<<21 {
		return nil, errors.New("no room in the address space")
	}
	out := make([]uint64, len(parts))
	for i, m := range parts {
		out[i] = at
		at += m.Len()
	}
	return out, nil
}
