package memory

import (
	"context"
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/ptrace"
)

// track makes sure that writes to the process' private memory are tracked,
// as far as the kernel can. maps are its mappings, with flags.
func (q *space) track(ctx context.Context, maps []procfs.Map) {
	t := &q.tracker
	if t.off || t.bySums {
		return
	}
	opened := t.fd >= 0 // otherwise a registration is somebody else's
	err := q.openTracker(ctx)
	for _, m := range trackable(maps) {
		if err != nil || opened && m.HasFlag("uw") {
			continue
		}
		err = q.Tracer.Sys().UffdRegister(t.fd, q.PID, m.Range)
		t.untracked = append(t.untracked, m.Range) // before Linux 6.13, mremap leaves old marks
		if errors.Is(err, unix.EINVAL) {
			err = nil // not tracked, hence always taken for written
		} else if err == nil {
			q.flags[keyOf(m)], q.flagged.from = append(slices.Clone(m.Flags), "uw"), nil
		}
	}
	if err == nil {
		return
	}
	// The process may have called execve, or the kernel lacks support: everything counts as written.
	// Retry once, then give up. EBUSY means that another engine tracks the process; protecting pages would
	// hide their writes from it.
	again := t.fd >= 0 && (errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EBUSY))
	q.closeTracker()
	t.off = !again
}

// trackable returns the private mappings to register. Parts of a mapping merge again only if all are registered,
// whatever their protection. But registered files are paged in more slowly, so code and read-only files are left out,
// unless they were writable once ("ac"), as the relocated data of a library.
func trackable(maps []procfs.Map) (list []*procfs.Map) {
	writable, code := map[uint64]bool{}, map[uint64]bool{} // by inode
	for i := range maps {
		m := &maps[i]
		if !m.Shared && m.Prot&unix.PROT_WRITE != 0 {
			writable[m.Ino] = true
		}
		if m.Prot&unix.PROT_EXEC != 0 {
			code[m.Ino] = true
		}
	}
	for i := range maps {
		m := &maps[i]
		if !m.Shared && !m.Special() && (m.Prot&unix.PROT_WRITE != 0 || m.Ino == 0 || m.HasFlag("ac") || writable[m.Ino] && !code[m.Ino]) {
			list = append(list, m)
		}
	}
	return list
}

// Track registers the mappings that a rollback has made, so that they merge with their registered neighbours.
func (g *Pool) Track(ctx context.Context, p *tree.Process) {
	q := g.space(p)
	if q.tracker.fd < 0 {
		return
	}
	if maps, err := q.maps(); err == nil { // else the rollback replaces the mappings that stay in pieces
		q.track(ctx, maps)
	}
}

// replaced reports whether a mapping that was registered may no longer be: another one has taken its place.
func (q *space) replaced(maps []procfs.Map) bool {
	var registered []kernel.Range
	for i := range maps {
		if q.tracker.fd >= 0 && maps[i].HasFlag("uw") {
			registered = append(registered, maps[i].Range)
		}
	}
	if len(registered) == 0 {
		return false
	}
	pm, err := q.pagemap()
	if err != nil {
		return true
	}
	defer func() { _ = pm.Close() }() // read only
	return slices.ContainsFunc(kernel.Joined(registered), func(r kernel.Range) bool {
		const allowed = kernel.PageIsWPAllowed
		found, err := q.Tracer.Sys().PagemapScan(pm, q.PID, kernel.Scan{Start: r.Start, End: r.End, Mask: allowed, Inverted: allowed, Return: allowed})
		return len(found) > 0 || err != nil
	})
}

// openTracker has the process make a userfaultfd, which is bound to its memory,
// and takes it over.
func (q *space) openTracker(ctx context.Context) error {
	t := &q.tracker
	if t.fd >= 0 {
		return nil
	}
	sys := q.Tracer.Sys()
	b := q.Frozen.Batch(q.Frozen.Leader())
	open := b.Call(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|unix.O_NONBLOCK|kernel.UffdUserModeOnly)
	if err := b.Run(ctx); err != nil {
		return errors.Join(err, twice(func() error { return q.sweep(ctx) }))
	}
	fd, err := ptrace.Dup(sys, q.PID, q.Frozen, int(open.Ret))
	b.Call(unix.SYS_CLOSE, uint64(open.Ret))
	cerr := b.Run(ctx)
	if cerr != nil {
		cerr = errors.Join(cerr, twice(func() error { return q.sweep(ctx) }))
	}
	if err == nil && cerr == nil {
		err = sys.UffdInit(fd, q.PID)
	}
	if err = errors.Join(err, cerr); err != nil {
		if fd >= 0 {
			_ = unix.Close(fd)
		}
		return err
	}
	t.fd = fd
	return nil
}

// sweep closes userfaultfds in the process, after a failure at an unknown point. The program has none
// of its own, or the checkpoint would have been refused.
func (q *space) sweep(ctx context.Context) error {
	fds, err := procfs.FDs(q.PID)
	if err != nil {
		return err
	}
	b := q.Frozen.Batch(q.Frozen.Leader())
	for _, fd := range fds {
		link, err := os.Readlink(procfs.FDPath(q.PID, fd))
		if err == nil && link == "anon_inode:[userfaultfd]" {
			b.Call(unix.SYS_CLOSE, uint64(fd))
		}
	}
	return b.Run(ctx)
}
