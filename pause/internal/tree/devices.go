package tree

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/devices"
	"github.com/lampause/lampause/process/ptrace"
)

// checkPinned refuses processes whose memory a device may write: that leaves no mark on a page that was pinned
// before it was scanned.
func checkPinned(procs []*Process, obs *Obstacles) error {
	return checkEach(procs, obs, func(q *Process, obs *Obstacles) error { return obs.Unsupported(q, q.Unpinned()) })
}

// Unpinned returns nil if no device can write to the memory of q.
//
// Expected errors: ptrace.ErrUnsupported; those of reading /proc, but not that q has ended.
func (q *Process) Unpinned() error {
	switch kB, err := devices.Pinned(q.PID); {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, unix.ESRCH):
		return nil
	case kB > 0:
		return ptrace.Unsupported(fmt.Sprintf("pinned memory is not supported: a device, such as an RDMA adapter, can write to %d kB (VmPin)", kB))
	default:
		return err
	}
}

// CloseRDMA makes the frozen processes unmap and close their RDMA adapters, which would otherwise go on writing
// to memory that was put back. Only a rollback may follow; no epoch has an adapter.
func (g *Tree) CloseRDMA(ctx context.Context) error {
	if !devices.HasRDMA() {
		return nil
	}
	return g.eachFrozen(func(q *Process) error {
		if err := closeRDMA(ctx, q.Frozen); err != nil && !errors.Is(err, os.ErrNotExist) { // killed meanwhile
			return fmt.Errorf("close RDMA adapters: %w", err)
		}
		return nil
	})
}

// closeRDMA drops every reference of one process. With the last, the kernel destroys the queue pairs and unpins
// the memory before the call returns.
func closeRDMA(ctx context.Context, f *ptrace.Frozen) error {
	open, err := devices.Open(f.PID, devices.IsRDMA)
	if err != nil {
		return err
	}
	maps, err := f.Maps()
	if err != nil {
		return err
	}
	b, calls := f.Batch(f.Leader()), len(open)
	for i := range maps {
		if m := &maps[i]; devices.IsRDMA(m.Path) {
			b.Call(unix.SYS_MUNMAP, m.Start, m.Len())
			calls++
		}
	}
	for fd := range open {
		b.Call(unix.SYS_CLOSE, uint64(fd))
	}
	if calls == 0 {
		return nil
	}
	return b.Run(ctx)
}
