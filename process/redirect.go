package process

import (
	"bytes"
	"cmp"
	"context"
	"debug/elf"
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

// redirect puts old, the vdso of another kernel, where the program expects it. The functions of
// old jump to those of this kernel; its other contents are unchanged. Everything else of the
// executed program is unmapped, and the kernel's own pages are moved elsewhere. redirect returns
// want with the mappings that should exist now; finish writes the contents of old. Source:
// vdso(7).
func redirect(ctx context.Context, f *ptrace.Frozen, maps []procfs.Map, want *image.Process, old []byte) (_ *image.Process, finish func() error, err error) {
	k := slices.IndexFunc(want.Maps, func(m image.Mapping) bool { return m.Kind == image.MapVDSO })
	now := specials(maps)
	v := slices.IndexFunc(now, func(m procfs.Map) bool { return m.Path == "[vdso]" })
	if k < 0 || v < 0 {
		return nil, nil, fmt.Errorf("%w: there is none", image.ErrMismatch)
	}
	code := make([]byte, now[v].Len())
	if err := f.ReadMem(now[v].Start, code); err != nil {
		return nil, nil, err
	}
	park, err := parking(maps, want.Maps, now)
	if err != nil {
		return nil, nil, err
	}
	if old, err = leadTo(old, code, park[v]); err != nil {
		return nil, nil, err
	}
	b := f.Batch(f.Leader())
	for _, m := range maps {
		if !m.Special() {
			b.Call(unix.SYS_MUNMAP, m.Start, m.Len())
		}
	}
	for i, m := range now {
		b.Call(unix.SYS_MREMAP, m.Start, m.Len(), m.Len(), unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, park[i])
	}
	if err := errors.Join(b.Run(ctx), f.VDSOMoved()); err != nil {
		return nil, nil, err
	}
	at, size := want.Maps[k].Start, want.Maps[k].End-want.Maps[k].Start
	return withKernels(want, now, park), func() error { return f.WriteForce(at, old[:min(uint64(len(old)), size)]) }, nil
}

// withKernels returns want with the kernel's pages where they are now, and anonymous
// memory in place of the vdso that it had.
func withKernels(want *image.Process, now []procfs.Map, at []uint64) *image.Process {
	p := *want
	p.Maps = nil
	for _, m := range want.Maps {
		switch m.Kind {
		case image.MapVVAR:
			continue
		case image.MapVDSO:
			m = image.Mapping{Start: m.Start, End: m.End, Prot: unix.PROT_READ | unix.PROT_EXEC, Kind: image.MapAnon}
		}
		p.Maps = append(p.Maps, m)
	}
	for i, m := range now {
		kind := image.MapVVAR
		if m.Path == "[vdso]" {
			kind = image.MapVDSO
		}
		p.Maps = append(p.Maps, image.Mapping{Start: at[i], End: at[i] + m.Len(), Prot: m.Prot, Kind: kind})
	}
	slices.SortFunc(p.Maps, func(a, b image.Mapping) int { return cmp.Compare(a.Start, b.Start) })
	return &p
}

// leadTo returns the vdso old with its functions replaced by jumps to those of code, which is at
// address base. A function that code lacks returns ENOSYS, as it would for a program started on
// such a kernel.
//
// Expected errors: image.ErrMismatch when a function is too short for a jump.
func leadTo(old, code []byte, base uint64) ([]byte, error) {
	from, err := functions(old)
	if err != nil {
		return nil, err
	}
	to, err := functions(code)
	if err != nil {
		return nil, err
	}
	out := slices.Clone(old)
	for name, at := range from {
		jump := arch.NoSysCode()
		if new, ok := to[name]; ok {
			jump = arch.JumpCode(base + new)
		}
		for other, next := range from {
			if at < next && next < at+uint64(len(jump)) {
				return nil, fmt.Errorf("%w: no room for a jump between %s and %s", image.ErrMismatch, name, other)
			}
		}
		if at+uint64(len(jump)) > uint64(len(out)) {
			return nil, fmt.Errorf("%w: %s is outside", image.ErrCorrupt, name)
		}
		copy(out[at:], jump)
	}
	return out, nil
}

// functions returns the offsets of the functions of a vdso.
func functions(code []byte) (map[string]uint64, error) {
	f, err := elf.NewFile(bytes.NewReader(code))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", image.ErrMismatch, err)
	}
	list, err := f.DynamicSymbols()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", image.ErrMismatch, err)
	}
	out := map[string]uint64{}
	for _, s := range list {
		if elf.ST_TYPE(s.Info) == elf.STT_FUNC && s.Section != elf.SHN_UNDEF {
			out[s.Name] = s.Value
		}
	}
	return out, nil
}

// VDSO returns the range of the vdso among the mappings of a process, empty if there is none.
func VDSO(maps []procfs.Map) kernel.Range {
	for _, m := range maps {
		if m.Path == "[vdso]" {
			return m.Range
		}
	}
	return kernel.Range{}
}
