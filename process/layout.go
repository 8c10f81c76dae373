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
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/proc"
)

// Backing gives access to the files and objects behind mappings.
type Backing struct {
	// File refuses a file that has replaced the epoch's file at the same path.
	File func(f *image.MappedFile) error
	// Object returns a descriptor of ours for shared memory, which stays the
	// callee's, or the number of a System V segment.
	Object func(id int) (fd int, segment *int, err error)
	// VDSO is the vdso of the kernel that the program ran on, if this kernel's differs: the program
	// keeps addresses of its functions.
	VDSO []byte
	// Cache may be nil.
	Cache *MapCache
}

// Layout changes the mappings of a frozen process to those of want. It writes no memory: new
// mappings are empty, or show the contents of their file.
//
// Expected errors: those of proc.Batch.Run and of Backing, with the mapping.
func Layout(ctx context.Context, f *proc.Frozen, want *image.Process, from Backing) error {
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
		if err != nil || len(steps) == 0 {
			return err
		}
		from.Cache.outdate()
		if err = remap(ctx, f, steps, from, true); !hasVDSO(want) { // injection may have used code that is unmapped now
			err = errors.Join(err, f.VDSOMoved())
		}
		if err != nil {
			return err
		}
		if err := makeAIO(ctx, f, want); err != nil {
			return err
		}
		return lookAgain(f, want.Maps)
	})
}

// lookAgain refuses mappings that are not those of want.
func lookAgain(f *proc.Frozen, want []image.Mapping) error {
	live, err := f.Maps()
	if err != nil {
		return err
	}
	steps, err := diffMaps(want, live)
	if err == nil && len(steps) > 0 {
		err = fmt.Errorf("%v: it does not stay as it was mapped", &steps[0])
	}
	return err
}

// checkKept refuses files that have taken over the path and inode number of mapped files: the
// mappings alone do not show that.
func checkKept(want *image.Process, live []procfs.Map, from Backing) error {
	last := ""
	for i := range want.Maps {
		f := want.Maps[i].File
		if f == nil || f.Birth == "" || f.Path == last {
			continue
		}
		last = f.Path
		if !slices.ContainsFunc(live, func(m procfs.Map) bool { return m.Path == f.Path && m.Ino == f.Ino && !m.Gone }) {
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
func LayoutAnew(ctx context.Context, f *proc.Frozen, want *image.Process, from Backing) error {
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
		if err := errors.Join(remap(ctx, f, mapAll(want, nil), from, false), finish()); err != nil {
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
func finishLayout(ctx context.Context, f *proc.Frozen, want *image.Process) error {
	if err := makeAIO(ctx, f, want); err != nil {
		return err
	}
	// Where heap, stack and arguments are. Source: PR_SET_MM_MAP(2const).
	mm := want.MM
	b := f.Batch(f.Leader())
	b.Call(unix.SYS_PRCTL, unix.PR_SET_MM, unix.PR_SET_MM_MAP, b.Words(
		mm.StartCode, mm.EndCode, mm.StartData, mm.EndData, mm.StartBrk, mm.Brk, mm.StartStack,
		mm.ArgStart, mm.ArgEnd, mm.EnvStart, mm.EnvEnd, b.Bytes(mm.Auxv), uint64(len(mm.Auxv))|0xffffffff<<32), 104, 0)
	if err := b.Run(ctx); err != nil {
		return err
	}
	here, err := numbered(f, want.Maps)
	if err != nil {
		return err
	}
	return lookAgain(f, here)
}

// numbered returns maps with the numbers that their files have on this machine.
func numbered(f *proc.Frozen, maps []image.Mapping) ([]image.Mapping, error) {
	live, err := f.Maps()
	if err != nil {
		return nil, err
	}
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
	return maps, nil
}

// ranges are the addresses that want has mapped.
func ranges(want *image.Process) []kernel.Range {
	out := make([]kernel.Range, len(want.Maps))
	for i, v := range want.Maps {
		out[i] = kernel.Range{Start: v.Start, End: v.End}
	}
	return out
}

// source is what backs a mapping, within the process.
type source struct {
	path   string // a file
	write  bool
	object int // shared memory
}

func sourceOf(m *image.Mapping) (s source, ok bool) {
	switch {
	case m.Object != 0:
		return source{object: m.Object}, true
	case m.File != nil:
		return source{path: m.File.Path, write: m.Shared && !m.ReadOnly}, true
	}
	return s, false
}

// mapper makes mappings.
type mapper struct {
	f        *proc.Frozen
	from     Backing
	fds      map[source]uint64 // temporary descriptors of the process
	segments map[int]int       // System V segments by object
	lock     bool              // lock mappings that were locked in memory right away
}

// remap carries the steps out, all of them in one batch.
func remap(ctx context.Context, f *proc.Frozen, steps []mapStep, from Backing, lock bool) (err error) {
	if len(steps) == 0 {
		return nil
	}
	m := &mapper{f: f, from: from, fds: map[source]uint64{}, segments: map[int]int{}, lock: lock}
	defer func() { err = errors.Join(err, m.close(ctx)) }()
	if err := errors.Join(m.openObjects(ctx, steps), m.openFiles(ctx, steps)); err != nil {
		return err
	}
	b := f.Batch(f.Leader())
	made := make([][]*proc.Call, len(steps))
	for i := range steps {
		s := &steps[i]
		switch s.op {
		case opUnmap:
			made[i] = append(made[i], b.Call(unix.SYS_MUNMAP, s.Start, s.Len()))
		case opProtect:
			made[i] = append(made[i], b.Call(unix.SYS_MPROTECT, s.Start, s.Len(), uint64(s.to.Prot)))
		case opAdvise:
			for _, n := range advise(s.to.Advice, s.now) {
				made[i] = append(made[i], b.Call(unix.SYS_MADVISE, s.Start, s.Len(), uint64(n)))
			}
			if how := lockOf(s.to.Advice); how != lockOf(s.now) {
				made[i] = append(made[i], lockMemory(b, s.Start, s.Len(), how))
			}
		case opMap:
			made[i] = m.add(b, s)
		}
	}
	err = b.Run(ctx)
	for i, calls := range made {
		for _, c := range calls {
			if e := c.Err(); e != nil && c.Done {
				return fmt.Errorf("%v: %w", &steps[i], e)
			}
		}
	}
	return err
}

// add appends the calls that make one mapping, or a part of it.
func (m *mapper) add(b *proc.Batch, s *mapStep) []*proc.Call {
	to, size := s.to, s.Len()
	if id, ok := m.segments[to.Object]; ok {
		const remap, exec = 0o40000, 0o100000 // SHM_REMAP, SHM_EXEC
		how := uint64(remap)
		if to.Prot&unix.PROT_WRITE == 0 {
			how |= unix.SHM_RDONLY
		}
		if to.Prot&unix.PROT_EXEC != 0 {
			how |= exec
		}
		return []*proc.Call{b.Call(unix.SYS_SHMAT, uint64(id), to.Start, how)}
	}
	flags, fd, offset := uint64(unix.MAP_FIXED|unix.MAP_PRIVATE), ^uint64(0), uint64(0)
	if to.Shared {
		flags = unix.MAP_FIXED | unix.MAP_SHARED
	}
	if src, ok := sourceOf(to); ok {
		fd, offset = m.fds[src], to.Offset+s.Start-to.Start
	} else {
		flags |= unix.MAP_ANONYMOUS
	}
	if to.Grows {
		flags |= unix.MAP_GROWSDOWN
	}
	if slices.Contains(to.Advice, "nr") {
		flags |= unix.MAP_NORESERVE
	}
	calls := []*proc.Call{b.Call(unix.SYS_MMAP, s.Start, size, uint64(to.Prot), flags, fd, offset)}
	for _, n := range advise(to.Advice, nil) {
		calls = append(calls, b.Call(unix.SYS_MADVISE, s.Start, size, uint64(n)))
	}
	if m.lock && slices.Contains(to.Advice, "lo") {
		calls = append(calls, lockMemory(b, s.Start, size, lockOf(to.Advice)))
	}
	return calls
}

// advice returns the madvise(2) that sets a VmFlag and the one that takes it off,
// -1 for none. Source: proc_pid_smaps(5); numbers that x/sys/unix does not have are
// of asm-generic/mman-common.h.
func advice(flag string) (on, off int) {
	const wipeOnFork, keepOnFork = 18, 19
	switch flag {
	case "hg":
		return unix.MADV_HUGEPAGE, -1
	case "nh":
		return unix.MADV_NOHUGEPAGE, -1
	case "dc":
		return unix.MADV_DONTFORK, unix.MADV_DOFORK
	case "dd":
		return unix.MADV_DONTDUMP, unix.MADV_DODUMP
	case "wf":
		return wipeOnFork, keepOnFork
	case "mg":
		return unix.MADV_MERGEABLE, unix.MADV_UNMERGEABLE
	case "sr":
		return unix.MADV_SEQUENTIAL, unix.MADV_NORMAL
	case "rr":
		return unix.MADV_RANDOM, unix.MADV_NORMAL
	}
	return -1, -1
}

// advise returns the madvise(2) calls that lead from the VmFlags now to those of
// want.
func advise(want, now []string) []int {
	var list []int
	for _, f := range now {
		if _, off := advice(f); off >= 0 && !slices.Contains(want, f) {
			list = append(list, off)
		}
	}
	for _, f := range want {
		if on, _ := advice(f); on >= 0 && !slices.Contains(now, f) {
			list = append(list, on)
		}
	}
	return list
}

// openObjects gives the process the shared memory that it maps.
func (m *mapper) openObjects(ctx context.Context, steps []mapStep) error {
	var keys []source
	var ours []int
	for i := range steps {
		if steps[i].op != opMap || steps[i].to.Object == 0 {
			continue
		}
		key, _ := sourceOf(steps[i].to)
		if _, ok := m.segments[key.object]; ok || slices.Contains(keys, key) {
			continue
		}
		fd, segment, err := m.from.Object(key.object)
		if err != nil {
			return fmt.Errorf("%v: %w", &steps[i], err)
		}
		if segment != nil {
			m.segments[key.object] = *segment
			continue
		}
		keys, ours = append(keys, key), append(ours, fd)
	}
	theirs, err := m.f.Receive(ctx, ours)
	for i, fd := range theirs {
		m.fds[keys[i]] = uint64(fd)
	}
	return err
}

// openFiles has the process open every file that it maps, also for writing when
// it maps it shared and that is permitted.
func (m *mapper) openFiles(ctx context.Context, steps []mapStep) error {
	const atFDCWD = ^uint64(99)
	root, err := procfs.OwnRoot(m.f.PID)
	if err != nil {
		return err
	}
	calls := map[source]*proc.Call{}
	b := m.f.Batch(m.f.Leader())
	for i := range steps {
		key, ok := sourceOf(cmp.Or(steps[i].to, &image.Mapping{}))
		if !ok || steps[i].op != opMap || key.object != 0 || calls[key] != nil {
			continue
		}
		if err := m.from.File(steps[i].to.File); err != nil {
			return fmt.Errorf("%v: %s: %w", &steps[i], key.path, err)
		}
		flags := uint64(unix.O_RDONLY | unix.O_CLOEXEC)
		if key.write {
			flags = unix.O_RDWR | unix.O_CLOEXEC
		}
		name, _ := inside(root, key.path) // CheckBack has verified that it is inside
		calls[key] = b.Call(unix.SYS_OPENAT, atFDCWD, b.String(name), flags, 0)
	}
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	for key, c := range calls {
		if e := proc.Errno(c.Ret); key.write && (e == unix.EACCES || e == unix.EROFS || e == unix.ETXTBSY) {
			c = b.Call(unix.SYS_OPENAT, atFDCWD, c.Args[1], unix.O_RDONLY|unix.O_CLOEXEC, 0)
			if err := b.RunAll(ctx); err != nil {
				return err
			}
		}
		if err := c.Err(); err != nil {
			return fmt.Errorf("open %s: %w", key.path, err)
		}
		m.fds[key] = uint64(c.Ret)
	}
	return nil
}

// close closes the temporary descriptors.
func (m *mapper) close(ctx context.Context) error {
	b := m.f.Batch(m.f.Leader())
	for _, fd := range m.fds {
		b.Call(unix.SYS_CLOSE, fd)
	}
	return b.RunAll(context.WithoutCancel(ctx))
}

// lockMemory adds the call that locks or unlocks memory; how is a result of lockOf.
func lockMemory(b *proc.Batch, at, size uint64, how string) *proc.Call {
	const onFault = 1
	switch how {
	case "lf":
		return b.Call(unix.SYS_MLOCK2, at, size, onFault)
	case "lo":
		return b.Call(unix.SYS_MLOCK, at, size)
	}
	return b.Call(unix.SYS_MUNLOCK, at, size)
}

// LockMemory locks the memory that was locked, once its contents are restored, and seals what was
// sealed. Nothing may be mapped afterwards. left names what was not permitted. Source: mlock(2),
// mseal(2).
//
// Expected errors: those of proc.Batch.Run.
func LockMemory(ctx context.Context, f *proc.Frozen, want *image.Process) (left []string, err error) {
	const mseal = 462 // Linux 6.10
	b := f.Batch(f.Leader())
	type made struct {
		at   uint64
		what string
		call *proc.Call
	}
	var calls []made
	for i := range want.Maps {
		m := &want.Maps[i]
		if slices.Contains(m.Advice, "lo") {
			calls = append(calls, made{m.Start, "locked", lockMemory(b, m.Start, m.End-m.Start, lockOf(m.Advice))})
		}
		if slices.Contains(m.Advice, "sl") && !isKernels(m) {
			calls = append(calls, made{m.Start, "sealed", b.Call(mseal, m.Start, m.End-m.Start, 0)})
		}
	}
	if err := b.RunAll(ctx); err != nil {
		return nil, err
	}
	for _, c := range calls {
		if err := c.call.Err(); err != nil {
			left = append(left, fmt.Sprintf("memory at %x is no longer %s: %v", c.at, c.what, err))
		}
	}
	return left, nil
}
