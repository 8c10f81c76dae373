package memory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
)

// takeBuffer returns a buffer of at least size bytes: the smallest spare one
// that fits, or a new one.
func (g *Pool) takeBuffer(size int) (*buffer, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if b := g.takeSpare(size); b != nil {
		b.of = nil
		return b, nil
	}
	g.releaseSpares() // too small for anything now
	return g.makeBuffer(size)
}

// takeSpare removes the smallest spare buffer of at least size bytes, if there is one. g.mu is held.
func (g *Pool) takeSpare(size int) (best *buffer) {
	for _, b := range g.spares {
		if len(b.mem) >= size && (best == nil || len(b.mem) < len(best.mem)) {
			best = b
		}
	}
	g.spares = slices.DeleteFunc(g.spares, func(b *buffer) bool { return b == best })
	return best
}

// unmap gives the memory of a buffer back. g.mu is held.
func (g *Pool) unmap(b *buffer) {
	if !b.wiped {
		g.inUse -= int64(len(b.mem))
	}
	b.release()
}

// releaseSpares gives the memory of all spare buffers back. g.mu is held.
func (g *Pool) releaseSpares() {
	for _, b := range g.spares {
		g.unmap(b)
	}
	g.spares = nil
}

// DropSpares frees the buffers that no epoch uses.
func (g *Pool) DropSpares() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.releaseSpares()
}

// wipe gives the memory of a buffer back although it may still be read; readers find zeroes. The buffer
// is unmapped when it is given. b may be nil.
func (g *Pool) wipe(b *buffer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if b == nil || b.wiped {
		return
	}
	if unix.Madvise(b.mem, unix.MADV_DONTNEED) == nil { // otherwise it is freed when its readers are done
		g.inUse, b.wiped = g.inUse-int64(len(b.mem)), true
	}
}

// makeBuffer maps a new buffer within the budget. g.mu is held.
func (g *Pool) makeBuffer(size int) (*buffer, error) {
	size += size / 8 // room to grow
	limit := g.limit
	if limit == 0 {
		limit = g.allowed()
	}
	if g.inUse+int64(size) > limit {
		return nil, fmt.Errorf("copies may take %s of memory, and need %s: %w", job.SizeText(limit), job.SizeText(g.inUse+int64(size)), ErrBudget)
	}
	b, err := newBuffer(size)
	if err != nil {
		return nil, err
	}
	g.inUse += int64(len(b.mem))
	return b, nil
}

// makeSpare makes a buffer for size bytes and prefaults it. That takes seconds, during which Relieve
// cannot run, and most programs are still growing when their first buffer is made. So it gives up as
// soon as the finished buffer would leave the ranks too little memory. g.mu is held.
func (g *Pool) makeSpare(ctx context.Context, size int, pids []int) (*buffer, error) {
	b, err := g.makeBuffer(size)
	if err != nil {
		return nil, err
	}
	const step = 64 << 20
	for rest := b.mem[:min(len(b.mem), (size+size/16+pageSize-1)&^(pageSize-1))]; err == nil && len(rest) > 0; {
		if crowds, _ := pressure(g.inUse, g.available(pids...)-int64(len(rest)), 1); crowds {
			err = fmt.Errorf("a spare copy would leave too little memory to the ranks: %w", ErrBudget)
			break
		}
		n := min(step, len(rest))
		err, rest = populate(ctx, rest[:n]), rest[n:]
	}
	if err != nil {
		g.unmap(b)
		return nil, err
	}
	return b, nil
}

// allowed is how much memory copies may take from now on. g.mu is held.
func (g *Pool) allowed() int64 {
	if g.Options.Budget > 0 {
		return g.Options.Budget
	}
	return g.inUse + g.available()/2
}

// fixLimit pins the result of allowed for a stall, or unpins it. New buffers take no memory before they
// are filled, so all processes would otherwise count on the same free memory.
func (g *Pool) fixLimit(on bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = 0
	if on {
		g.limit = max(g.allowed(), 1)
	}
}

// takeCopy returns an older copy of the memory of q, to be brought up to date, or nil. The newest one
// is taken. Copies made before the process was forgotten and found again do not count: their scans come
// from another tracker.
func (g *Pool) takeCopy(q *space) (best *ramCopy) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, b := range g.spares {
		if b.of != nil && b.of.of == q && (best == nil || b.of.scan > best.scan) {
			best = b.of
		}
	}
	g.spares = slices.DeleteFunc(g.spares, func(b *buffer) bool { return best != nil && b.of == best })
	return best
}

// hasCopy reports whether there is an older copy of the memory of q.
func (g *Pool) hasCopy(q *space) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.spares, func(b *buffer) bool { return b.of != nil && b.of.of == q })
}

// giveCopy keeps a copy that is no longer needed, for reuse.
func (g *Pool) giveCopy(m *ramCopy) {
	m.buf.of = m
	g.give(m.buf)
}

// giveBuffer keeps a buffer for the next snapshot; its contents are forgotten. b
// may be nil.
func (g *Pool) giveBuffer(b *buffer) {
	if b == nil {
		return
	}
	b.of = nil
	g.give(b)
}

func (g *Pool) give(b *buffer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if b.wiped || g.closed || g.Options.Backing == backingDisk { // nothing is kept for a next copy
		g.unmap(b)
		return
	}
	g.spares = append(g.spares, b)
}

// prepare makes spare buffers for all processes, as large as their memory is
// now, and touches them.
func (g *Pool) prepare(ctx context.Context) error {
	pids := g.tree.PIDs()
	g.mu.Lock()
	defer g.mu.Unlock()
	var kept []*buffer
	defer func() { g.spares = append(g.spares, kept...) }()
	for _, r := range g.tree.Ranks() {
		st, err := procfs.ReadStatus(r.PID)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
			continue
		} else if err != nil {
			return err
		}
		b := g.takeSpare(int(st.RSSAnon))
		if b == nil {
			if b, err = g.makeSpare(ctx, int(st.RSSAnon), pids); err != nil {
				return err
			}
		}
		kept = append(kept, b)
	}
	g.releaseSpares()
	return nil
}

// rssOf adds up the anonymous and the shared memory of processes, in bytes. Those that have ended have none.
func rssOf(pids []int) (own, shared int64) {
	all, _ := tree.Gather(pids, procfs.ReadStatus) // some may have ended
	for _, st := range all {
		if st != nil {
			own, shared = own+st.RSSAnon, shared+st.RSSShared
		}
	}
	return own, shared
}

// residentOf estimates the anonymous and shared memory of processes, in bytes. A page that several have
// touched counts for each, but never more is counted than the machine has of shared memory.
func residentOf(pids []int) int64 {
	own, shared := rssOf(pids)
	var machine unix.Sysinfo_t
	if unix.Sysinfo(&machine) == nil {
		shared = min(shared, int64(machine.Sharedram)*int64(machine.Unit)) //nolint:gosec // a size of memory
	}
	return own + shared
}
