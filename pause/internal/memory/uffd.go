package memory

import (
	"context"
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// track makes sure that writes to the process' private memory are tracked,
// as far as the kernel can. maps are its mappings, with flags.
func (q *space) track(ctx context.Context, maps []procfs.Map) {
	t := &q.tracker
	if t.off || t.soft != nil {
		return
	}
	opened := t.fd >= 0 // otherwise a registration is somebody else's
	err := q.openTracker(ctx)
	for i := range maps {
		m := &maps[i]
		if err != nil || m.Shared || m.Special() || m.Prot&unix.PROT_WRITE == 0 || opened && m.HasFlag("uw") {
			continue
		}
		err = q.Tracer.Sys().UffdRegister(t.fd, q.PID, m.Range)
		t.untracked = append(t.untracked, m.Range) // before Linux 6.13, mremap leaves old marks
		if errors.Is(err, unix.EINVAL) {
			err = nil // not tracked, hence always taken for written
		}
		if key := (mapKey{m.Start, m.Ino, m.Path, m.Shared}); err == nil {
			q.flags[key] = append(slices.Clone(m.Flags), "uw")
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
	fd, err := sys.DupFrom(q.PID, int(open.Ret))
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
