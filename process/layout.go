package process

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Backing gives access to the files and objects behind mappings.
type Backing struct {
	// File refuses a file that has replaced the epoch's file at the same path.
	File func(f *image.MappedFile) error
	// Object returns a descriptor of ours for shared memory, which stays the
	// callee's, or the number of a System V segment that exists.
	Object func(id int) (fd int, segment *int, err error)
	// VDSO is the vdso of the kernel that the program ran on, if this kernel's differs: the program
	// keeps addresses of its functions.
	VDSO []byte
	// Cache may be nil.
	Cache *MapCache
	// Mapped, if set, is called when mappings were made, before any is written to. New pieces merge with the rest
	// of their mapping only if it gives them the same flags.
	Mapped func()
	// Borrow, if set, calls use, which asks Object for a few ids. Their descriptors are not needed afterwards.
	Borrow func(ids []int, use func() error) error
}

func (b *Backing) borrow(ids []int, use func() error) error {
	if b.Borrow == nil {
		return use()
	}
	return b.Borrow(ids, use)
}

// Layout changes the mappings of a frozen process to those of want. It writes no memory: new
// mappings are empty, or show the contents of their file.
//
// Expected errors: those of ptrace.Batch.Run and of Backing, with the mapping.
func Layout(ctx context.Context, f *ptrace.Frozen, want *image.Process, from Backing) error {
	return f.Tracer().Do(func() error {
		if err := f.Avoid(ctx, ranges(want)); err != nil {
			return err
		}
		if err := EndAIO(ctx, f); err != nil {
			return fmt.Errorf("end asynchronous I/O: %w", err)
		}
		b := f.Batch(f.Leader())
		brk := b.Call(unix.SYS_BRK, want.MM.Brk) // undoes any growth of the heap
		if err := b.Run(ctx); err != nil {
			return err
		}
		if uint64(brk.Ret) != want.MM.Brk {
			return fmt.Errorf("brk is %x, want %x", brk.Ret, want.MM.Brk)
		}
		live, err := from.Cache.read(f)
		if err != nil {
			return err
		}
		if err := checkKept(want, live, from); err != nil {
			return err
		}
		steps, err := diffMaps(want.Maps, live)
		if err != nil || len(steps) == 0 && len(inPieces(want, live)) == 0 {
			return err
		}
		from.Cache.outdate()
		if err = changeMaps(ctx, f, want, steps, live, from); !hasVDSO(want) { // injection may have used code that is unmapped now
			err = errors.Join(err, f.VDSOMoved())
		}
		if err != nil {
			return err
		}
		if err := makeAIO(ctx, f, want); err != nil {
			return err
		}
		if live, err = f.Maps(); err != nil {
			return err
		}
		return compareMaps(want.Maps, live)
	})
}

// changeMaps carries out steps in a live process whose mappings were before. Then it replaces the mappings that are
// still in pieces, unless they were sealed since or their source is out of reach.
func changeMaps(ctx context.Context, f *ptrace.Frozen, want *image.Process, steps []mapStep, before []procfs.Map, from Backing) error {
	var sealed []kernel.Range
	for i := range before {
		if before[i].HasFlag("sl") {
			sealed = append(sealed, before[i].Range)
		}
	}
	var spans []kernel.Range
	if CallsMremap(f.PID) { // nothing shows which neighbours would still merge
		for _, s := range anonymousSpans(want) {
			spans = append(spans, s.Range)
		}
	}
	isSealed := func(r kernel.Range) bool { return overlaps(sealed, r.Start, r.End) }
	apply := func(steps []mapStep) error {
		for _, groups := range [][]kernel.Range{relatives(want.Maps), spans} {
			steps = widen(steps, want.Maps, slices.DeleteFunc(slices.Clone(groups), isSealed))
		}
		err := remap(ctx, f, withSpans(steps, want), from, true)
		if err == nil && from.Mapped != nil && slices.ContainsFunc(steps, func(s mapStep) bool { return s.op == opMap }) {
			from.Mapped()
		}
		return err
	}
	if err := apply(steps); err != nil {
		return err
	}
	live, err := f.Maps()
	if err != nil {
		return err
	}
	return apply(slices.DeleteFunc(inPieces(want, live), func(s mapStep) bool { return isSealed(s.Range) || !from.reaches(s.to) }))
}

// reaches reports whether the file or object of m can be mapped again.
func (b *Backing) reaches(m *image.Mapping) bool {
	if m.Object != 0 {
		return b.borrow([]int{m.Object}, func() error {
			_, _, err := b.Object(m.Object)
			return err
		}) == nil
	}
	return m.File == nil || b.File(m.File) == nil
}

// compareMaps refuses live mappings that are not those of want.
func compareMaps(want []image.Mapping, live []procfs.Map) error {
	steps, err := diffMaps(want, live)
	if err == nil && len(steps) > 0 {
		err = fmt.Errorf("%v: it does not stay as it was mapped", &steps[0])
	}
	return err
}

// checkKept refuses files that have taken over the path and inode number of mapped files: the
// mappings alone do not show that.
func checkKept(want *image.Process, live []procfs.Map, from Backing) error {
	type file struct {
		path string
		ino  uint64
	}
	mapped := map[file]bool{}
	for i := range live {
		if m := &live[i]; !m.Gone {
			mapped[file{m.Path, m.Ino}] = true
		}
	}
	last := ""
	for i := range want.Maps {
		f := want.Maps[i].File
		if f == nil || f.Birth == "" || f.Path == last {
			continue
		}
		last = f.Path
		if !mapped[file{f.Path, f.Ino}] {
			continue
		}
		if err := from.File(f); err != nil {
			return fmt.Errorf("%s: %w", f.Path, err)
		}
	}
	return nil
}

// LayoutAnew is Layout for a process that has just executed the program: of all that the kernel
// mapped, only the kernel's own pages stay, and they move to their old addresses.
//
// Expected errors: as for Layout; image.ErrMismatch when the kernel's pages are not
// of the same kind.
func LayoutAnew(ctx context.Context, f *ptrace.Frozen, want *image.Process, from Backing) error {
	return f.Tracer().Do(func() error {
		if err := f.Avoid(ctx, ranges(want)); err != nil {
			return err
		}
		maps, err := f.Maps()
		if err != nil {
			return err
		}
		var finish func() error
		if from.VDSO == nil || !hasVDSO(want) {
			finish, err = moveKernels(ctx, f, maps, want)
		} else {
			want, finish, err = redirect(ctx, f, maps, want, from.VDSO)
		}
		if err != nil {
			return fmt.Errorf("vdso: %w", err)
		}
		if err := errors.Join(remap(ctx, f, withSpans(mapAll(want, nil), want), from, false), finish()); err != nil {
			return err
		}
		return finishLayout(ctx, f, want)
	})
}

// mapAll returns the steps that make the mappings of want, except the kernel's and those that made selects.
func mapAll(want *image.Process, made func(*image.Mapping) bool) (steps []mapStep) {
	for i := range want.Maps {
		if m := &want.Maps[i]; !isKernels(m) && (made == nil || !made(m)) {
			steps = append(steps, mapStep{Range: kernel.Range{Start: m.Start, End: m.End}, op: opMap, to: m})
		}
	}
	return steps
}

// finishLayout tells the kernel what the new mappings of a process are for, and checks them.
func finishLayout(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	if err := makeAIO(ctx, f, want); err != nil {
		return err
	}
	err := setMM(ctx, f, want.MM)
	if errors.Is(err, unix.EINVAL) {
		err = setMM(ctx, f, withDataBelowHeap(want.MM))
	}
	if err != nil {
		return err
	}
	live, err := f.Maps()
	if err != nil {
		return err
	}
	return compareMaps(numbered(want.Maps, live), live)
}

// setMM tells the kernel where heap, stack and arguments are. Source: PR_SET_MM_MAP(2const).
func setMM(ctx context.Context, f *ptrace.Frozen, mm image.MM) error {
	b := f.Batch(f.Leader())
	b.Call(unix.SYS_PRCTL, unix.PR_SET_MM, unix.PR_SET_MM_MAP, b.Words(
		mm.StartCode, mm.EndCode, mm.StartData, mm.EndData, mm.StartBrk, mm.Brk, mm.StartStack,
		mm.ArgStart, mm.ArgEnd, mm.EnvStart, mm.EnvEnd, b.Bytes(mm.Auxv), uint64(len(mm.Auxv))|0xffffffff<<32), 104, 0)
	return b.Run(ctx)
}

// withDataBelowHeap returns mm with a data segment that the kernels of RHEL 8 and 9 accept: one that is not empty, and
// ends below the heap. A static PIE, and a program that was started as "ld.so PROGRAM", have their data above. The
// segment's length counts for RLIMIT_DATA; its address only shows in /proc/PID/stat.
func withDataBelowHeap(mm image.MM) image.MM {
	length := max(mm.EndData-mm.StartData, 1)
	mm.EndData = min(mm.EndData, mm.StartBrk-1)
	mm.StartData = mm.EndData - length
	return mm
}

// numbered returns maps with the numbers that their files have on this machine.
func numbered(maps []image.Mapping, live []procfs.Map) []image.Mapping {
	maps = slices.Clone(maps)
	k := 0
	for i := range maps {
		v := &maps[i]
		for k < len(live) && live[k].End <= v.Start {
			k++
		}
		if k < len(live) && (v.Object != 0 || v.File != nil && v.File.Path == live[k].Path) {
			v.File = &image.MappedFile{Path: live[k].Path, Ino: live[k].Ino}
		}
	}
	return maps
}

// ranges are the addresses that want has mapped.
func ranges(want *image.Process) []kernel.Range {
	out := make([]kernel.Range, len(want.Maps))
	for i, v := range want.Maps {
		out[i] = kernel.Range{Start: v.Start, End: v.End}
	}
	return out
}
