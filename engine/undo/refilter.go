package undo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/process/ptrace"
)

// refilterLimit bounds the replacement of filters, which is not interrupted.
const refilterLimit = 30 * time.Second

// Frozen are all processes below an init, by the pids that the caller sees.
type Frozen struct {
	Init      int
	Handlers  handlers.Client // in that init
	Processes []*ptrace.Frozen
}

// StopWrites has the writes to large files announced from now on, where that is possible, so that Begin need not copy
// them. It comes before the processes are captured.
//
// Expected errors: none. After any, init and all processes have been killed.
func (d *Driver) StopWrites(ctx context.Context, pod Frozen, writers []witness.Writer) error {
	if len(writers) == 0 {
		return nil
	}
	a, _ := d.ask(ctx, witness.Order{Op: witness.Plan, Writers: writers}) //nolint:errcheck // Begin meets it, too
	_, err := refilter(ctx, pod, a.Filters)
	return err
}

// StopWritesAgain does the same for rebuilt processes, before they run. Where it is not possible, the files that the
// journal keeps in blocks are copied.
//
// Expected errors: those of the journal and of StopWrites; the processes must not run.
func (d *Driver) StopWritesAgain(ctx context.Context, pod Frozen) error {
	a, err := d.ask(ctx, witness.Order{Op: witness.Replan})
	if errors.Is(err, witness.ErrNone) {
		return nil
	}
	if err != nil || !a.Unwatched {
		return err
	}
	if done, err := refilter(ctx, pod, a.Filters); done || err != nil {
		return err
	}
	return d.tell(ctx, witness.Order{Op: witness.Save})
}

// refilter gives each process its filter. It returns false if it has left all as they were.
func refilter(ctx context.Context, pod Frozen, filters map[int][]byte) (done bool, err error) {
	if len(filters) == 0 || len(filters) != len(pod.Processes) || ctx.Err() != nil {
		return false, nil
	}
	pids := pod.inner()
	ctx, cancel := progress.WithTimeout(context.WithoutCancel(ctx), refilterLimit)
	defer cancel()
	able := func(f *ptrace.Frozen) error {
		if filters[pids[f]] == nil {
			return errors.ErrUnsupported
		}
		return ptrace.CheckListen(ctx, f)
	}
	rehearse := func(f *ptrace.Frozen) error {
		if _, err := ptrace.Listen(ctx, f, filters[pids[f]]); !errors.Is(err, unix.EBUSY) {
			return errors.ErrUnsupported
		}
		return nil
	}
	if pod.each(able) != nil {
		return false, nil
	}
	if ptrace.Intercepted(pod.Processes[0]) { // no listener is replaced, and a filter that only some have got does no harm
		install := func(f *ptrace.Frozen) error { _, err := ptrace.Listen(ctx, f, filters[pids[f]]); return err }
		if err = pod.each(install); err == nil {
			err = pod.Handlers.Take(ctx, nil)
		}
		return err == nil, nil
	}
	if pod.each(rehearse) != nil {
		return false, nil
	}
	swapped, err := pod.Handlers.Swap(ctx)
	if err == nil && !swapped {
		return false, nil
	}
	if err == nil {
		err = listen(ctx, pod, pids, filters)
	}
	if err != nil { // without a listener their file calls would fail
		_ = unix.Kill(pod.Init, unix.SIGKILL) // first, so that it reports no exits
		_ = pod.each(func(f *ptrace.Frozen) error { return unix.Kill(f.PID, unix.SIGKILL) })
		return false, fmt.Errorf("the processes were ended, as their calls cannot be intercepted any more: %w", err)
	}
	return true, nil
}

// listen installs the filters, and moves their listeners to the witness.
func listen(ctx context.Context, pod Frozen, pids map[*ptrace.Frozen]int, filters map[int][]byte) error {
	var mu sync.Mutex
	theirs := map[int]int{}
	err := pod.each(func(f *ptrace.Frozen) error {
		fd, err := ptrace.Listen(ctx, f, filters[pids[f]])
		mu.Lock()
		defer mu.Unlock()
		theirs[pids[f]] = fd
		return err
	})
	if err == nil {
		err = pod.Handlers.Take(ctx, theirs)
	}
	if err != nil {
		return err
	}
	return pod.each(func(f *ptrace.Frozen) error { return f.Inject(ctx, unix.SYS_CLOSE, uint64(theirs[pids[f]])) }) //nolint:gosec // a descriptor
}

// inner returns the pids that init sees; none after an error.
func (p Frozen) inner() map[*ptrace.Frozen]int {
	pids := map[*ptrace.Frozen]int{}
	init, failed := procfs.ReadStatus(p.Init)
	for _, f := range p.Processes {
		st, err := procfs.ReadStatus(f.PID)
		if err != nil || failed != nil || len(st.NSPid) < len(init.NSPid) {
			return nil
		}
		pids[f] = st.NSPid[len(init.NSPid)-1]
	}
	return pids
}

// each calls fn for all processes at the same time.
func (p Frozen) each(fn func(*ptrace.Frozen) error) error {
	errs := make([]error, len(p.Processes))
	ptrace.Each(p.Processes, func(i int, f *ptrace.Frozen) { errs[i] = fn(f) })
	return errors.Join(errs...)
}
