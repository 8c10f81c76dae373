package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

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
	f        *ptrace.Frozen
	from     Backing
	fds      map[source]uint64 // temporary descriptors of the process
	segments map[int]int       // System V segments by object
	attaches []mapStep         // of segments, which come last
	lock     bool              // lock mappings that were locked in memory right away
}

// sourcesAtOnce bounds the files and objects that are open for mapping: a process can map many more than it may open.
const sourcesAtOnce = fdstore.LeastBatch

// remap carries the steps out.
func remap(ctx context.Context, f *ptrace.Frozen, steps []mapStep, from Backing, lock bool) error {
	m := &mapper{f: f, from: from, segments: map[int]int{}, lock: lock}
	for _, part := range splitSteps(steps) {
		if err := m.runPart(ctx, part); err != nil {
			return err
		}
	}
	for _, s := range m.attaches { // one by one: any step may have destroyed a segment that is marked for removal
		if _, _, err := from.Object(s.to.Object); err != nil {
			return fmt.Errorf("%v: %w", &s, err)
		}
		if err := m.run(ctx, []mapStep{s}); err != nil {
			return err
		}
	}
	return nil
}

// splitSteps divides the result of withSpans into ascending parts that map at most sourcesAtOnce sources. No step
// comes before the span that it lies in. Neighbours of one source stay together, and so get one open file description.
func splitSteps(steps []mapStep) (parts [][]mapStep) {
	open := map[source]bool{}
	for _, s := range slices.SortedStableFunc(slices.Values(steps), func(a, b mapStep) int { return cmp.Compare(a.Start, b.Start) }) {
		src, opens := source{}, s.maps()
		if opens {
			src, opens = sourceOf(s.to)
		}
		if len(parts) == 0 || opens && !open[src] && len(open) == sourcesAtOnce {
			parts = append(parts, nil)
			clear(open)
		}
		if opens {
			open[src] = true
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], s)
	}
	return parts
}

// runPart carries out a part from splitSteps, except for the steps that it adds to m.attaches.
func (m *mapper) runPart(ctx context.Context, steps []mapStep) (err error) {
	m.fds = map[source]uint64{}
	defer func() { err = errors.Join(err, m.close(ctx)) }()
	if err := errors.Join(m.openObjects(ctx, steps), m.openFiles(ctx, steps)); err != nil {
		return err
	}
	var spans, others []mapStep
	for _, s := range steps {
		switch {
		case s.op == opSpan:
			spans = append(spans, s)
		case s.op == opMap && m.isSegment(s.to):
			m.attaches = append(m.attaches, s)
		default:
			others = append(others, s)
		}
	}
	if err := m.makeSpans(ctx, spans); err != nil {
		return err
	}
	return m.run(ctx, others)
}

// makeSpans maps spans, and gives each an anon_vma by a write. That fails only beyond the end of a file.
func (m *mapper) makeSpans(ctx context.Context, spans []mapStep) error {
	if err := m.run(ctx, spans); err != nil {
		return err
	}
	b := m.f.Batch(m.f.Leader())
	for _, s := range spans {
		b.Call(unix.SYS_CLOCK_GETTIME, unix.CLOCK_REALTIME, s.Start)
		b.Call(unix.SYS_MADVISE, s.Start, s.Len(), unix.MADV_DONTNEED)
	}
	return b.RunAll(ctx)
}

func (m *mapper) isSegment(v *image.Mapping) bool {
	_, ok := m.segments[v.Object]
	return ok
}

// run carries steps out in one batch.
func (m *mapper) run(ctx context.Context, steps []mapStep) error {
	b := m.f.Batch(m.f.Leader())
	ends := make([]int, len(steps)) // of their calls
	for i := range steps {
		m.add(b, &steps[i])
		ends[i] = len(b.Calls())
	}
	calls := b.Calls()
	err := b.Run(ctx)
	if k := slices.IndexFunc(calls, func(c *ptrace.Call) bool { return c.Done && c.Err() != nil }); k >= 0 {
		return fmt.Errorf("%v: %w", &steps[sort.SearchInts(ends, k+1)], calls[k].Err())
	}
	return err
}

// add appends the calls of one step.
func (m *mapper) add(b *ptrace.Batch, s *mapStep) {
	const readWrite = unix.PROT_READ | unix.PROT_WRITE
	switch s.op {
	case opUnmap:
		b.Call(unix.SYS_MUNMAP, s.Start, s.Len())
		return
	case opSpan:
		m.mmap(b, s, readWrite)
		return
	case opMap:
		if m.isSegment(s.to) {
			attach(b, s, m.segments[s.to.Object])
		} else {
			m.mmap(b, s, s.to.Prot)
		}
	case opProtect, opShape:
		b.Call(unix.SYS_MPROTECT, s.Start, s.Len(), uint64(s.to.Prot))
	case opAdvise:
	}
	if s.op == opProtect {
		return
	}
	for _, n := range advise(s.to.Advice, s.now) {
		b.Call(unix.SYS_MADVISE, s.Start, s.Len(), uint64(n))
	}
	if how := lockOf(s.to.Advice); m.lock && how != lockOf(s.now) {
		lockMemory(b, s.Start, s.Len(), how)
	}
}

// attach adds the calls for a part of a System V segment. The first part attaches all of them.
func attach(b *ptrace.Batch, s *mapStep, id int) {
	const remap = 0o40000 // SHM_REMAP
	how := uint64(remap)
	if s.to.ReadOnly {
		how |= unix.SHM_RDONLY
	}
	if s.to.Offset == 0 {
		b.Call(unix.SYS_SHMAT, uint64(id), s.Start, how)
	}
	b.Call(unix.SYS_MPROTECT, s.Start, s.Len(), uint64(s.to.Prot))
}

// mmap adds the calls that map the range of s. The kernel refuses one request for more private memory than the
// machine has, but not a mapping that has merged from several.
func (m *mapper) mmap(b *ptrace.Batch, s *mapStep, prot uint32) {
	to, most := s.to, s.Len()
	flags, fd := uint64(unix.MAP_FIXED|unix.MAP_PRIVATE), ^uint64(0)
	if to.Shared {
		flags = unix.MAP_FIXED | unix.MAP_SHARED
	}
	if hasFlag(to, "dp") && kernel.MapDroppable.Available() {
		flags = unix.MAP_FIXED | unix.MAP_DROPPABLE
	}
	src, backed := sourceOf(to)
	if backed {
		fd = m.fds[src]
	} else {
		flags |= unix.MAP_ANONYMOUS
	}
	if to.Grows {
		flags |= unix.MAP_GROWSDOWN
	}
	if hasFlag(to, "nr") {
		flags |= unix.MAP_NORESERVE
	} else if !to.Shared && prot&unix.PROT_WRITE != 0 {
		most = 1 << 30
	}
	for _, r := range kernel.Pieces([]kernel.Range{s.Range}, most) {
		offset := uint64(0)
		if backed {
			offset = to.Offset + r.Start - to.Start
		}
		b.Call(unix.SYS_MMAP, r.Start, r.Len(), uint64(prot), flags, fd, offset)
	}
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
	var ids []int
	for _, s := range steps {
		if s.maps() && s.to.Object != 0 && !slices.Contains(ids, s.to.Object) {
			ids = append(ids, s.to.Object)
		}
	}
	return m.from.borrow(ids, func() error { return m.passObjects(ctx, steps) })
}

// passObjects is openObjects while the objects are borrowed.
func (m *mapper) passObjects(ctx context.Context, steps []mapStep) error {
	var keys []source
	var ours []int
	for i := range steps {
		if !steps[i].maps() || steps[i].to.Object == 0 {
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
	calls := map[source]*ptrace.Call{}
	b := m.f.Batch(m.f.Leader())
	for i := range steps {
		key, ok := sourceOf(cmp.Or(steps[i].to, &image.Mapping{}))
		if !ok || !steps[i].maps() || key.object != 0 || calls[key] != nil {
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
		if e := ptrace.Errno(c.Ret); key.write && (e == unix.EACCES || e == unix.EROFS || e == unix.ETXTBSY) {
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

// Protect changes the protection of a range.
//
// Expected errors: those of mprotect(2).
func Protect(ctx context.Context, f *ptrace.Frozen, r kernel.Range, prot uint32) error {
	return f.Inject(ctx, unix.SYS_MPROTECT, r.Start, r.Len(), uint64(prot))
}

// lockMemory adds the call that locks or unlocks memory; how is a result of lockOf.
func lockMemory(b *ptrace.Batch, at, size uint64, how string) *ptrace.Call {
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
// Expected errors: those of ptrace.Batch.Run.
func LockMemory(ctx context.Context, f *ptrace.Frozen, want *image.Process) (left []string, err error) {
	const mseal = 462 // Linux 6.10
	b := f.Batch(f.Leader())
	type made struct {
		at   uint64
		what string
		call *ptrace.Call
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
