package ptrace

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// A call that is repeated after a stop has less time left than its arguments say. So it takes a
// detour: the thread makes the call from a page of ours, with the remaining time. The code there
// then restores the argument registers, which a system call preserves, and jumps to just after the
// program's own `syscall`. The registers' values are on the thread's stack, below the red zone,
// where a signal frame would be: they last as long as the call does, even while a handler runs.
//
// The page is mapped on first use and stays: a handler that interrupted a call may return to it at
// any time. The page is ordinary program memory, so it is restored with an image.

func (f *Frozen) isDetourPage(addr uint64) bool { return f.holds(addr, detourCode()) }

// detours sends threads that will repeat an interrupted wait to the page, so that
// they wait only for the time that is left. Where the address space or the stack
// has no room for that, they wait for the whole time again. Interrupted transfers resume, too.
// Without inject it makes no system call in the process.
func (f *Frozen) detours(ctx context.Context, inject bool) (err error) {
	if err := f.resumeTransfers(ctx, inject); err != nil {
		return err
	}
	var code uint64
	for _, th := range f.Threads {
		r := th.Regs
		if arch.InCall(&r) && -int64(arch.Result(&r)) == restartNoHand {
			r = again(r)
		}
		if th.end == 0 && th.left == 0 || arch.InCall(&r) {
			continue // no timeout, or the kernel keeps the deadline
		}
		l, ok := limitOf(arch.NextCall(&r), arch.Args(&r))
		if !ok || f.dispatches(th) {
			continue
		}
		if code == 0 {
			if code, err = f.placeDetourCode(ctx, inject); err != nil || code == 0 {
				return err
			}
		}
		if e := f.detour(th, r, l, code); !errors.Is(e, unix.EFAULT) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// socketTimeout returns the error of system call nr when its socket's timeout expires.
func socketTimeout(nr uint64) unix.Errno {
	if nr == unix.SYS_CONNECT {
		return unix.EINPROGRESS
	}
	return unix.EAGAIN
}

// placeDetourCode returns the address of the code, or 0 if the process has no room for it. A process
// that cannot be made to map the page is stopped all the same, by checkpoints that are then refused;
// it gets the code in the padding after some of its own.
func (f *Frozen) placeDetourCode(ctx context.Context, inject bool) (uint64, error) {
	if inject {
		page, err := f.detourPage(ctx)
		if err == nil || errors.Is(err, kernel.ErrGone) || errors.Is(err, errNoDetourPage) {
			return page, err
		}
	}
	page, err := f.paddedPage()
	if err != nil || page == 0 {
		return 0, err
	}
	return page + detourInPadding, f.WriteForce(page+detourInPadding, detourCode())
}

// dispatches reports whether a call that th makes from another address might go to a signal handler.
func (f *Frozen) dispatches(th *Thread) bool {
	on, err := f.sys.DispatchesCalls(th.TID)
	return err == nil && on
}

// detourPage returns the address of the page, which it makes when the process
// has none.
func (f *Frozen) detourPage(ctx context.Context) (uint64, error) {
	if at := f.t.detours[f.PID]; at != 0 && f.isDetourPage(at) {
		return at, nil
	}
	maps, err := f.Maps()
	if err != nil {
		return 0, err
	}
	for _, m := range maps { // another tracer may have made it, or a parent may have had it
		if !m.Shared && m.Path == "" && m.Prot == unix.PROT_READ|unix.PROT_EXEC && f.isDetourPage(m.Start) {
			f.t.detours[f.PID] = m.Start
			return m.Start, nil
		}
	}
	if f.resident {
		return 0, errNoDetourPage
	}
	b := f.Batch(f.Leader())
	mmap := b.Call(unix.SYS_MMAP, detourPageArgs()...)
	if err := b.Run(ctx); err != nil {
		return 0, err
	}
	at := uint64(mmap.Ret)
	if err := f.WriteForce(at, detourCode()); err != nil {
		b.Call(unix.SYS_MUNMAP, at, arch.PageSize)
		return 0, errors.Join(err, b.Run(ctx))
	}
	f.t.detours[f.PID] = at
	return at, nil
}

// detourPageArgs are the arguments of the mmap(2) that makes the page.
func detourPageArgs() []uint64 {
	return []uint64{0, arch.PageSize, unix.PROT_READ | unix.PROT_EXEC, unix.MAP_PRIVATE | unix.MAP_ANONYMOUS, ^uint64(0), 0}
}
