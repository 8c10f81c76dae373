package ptrace

import (
	"context"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// Adviser calls madvise(2) on the memory of a process while that runs, for which process_madvise(2) needs privilege.
// It is made like the copy of [Frozen.Fork], but shares the address space, and keeps it in use until Close.
type Adviser struct {
	f  *Frozen
	of int // pid
}

// NewAdviser returns an adviser for the memory of f.
//
// Precondition and expected errors: as for Frozen.Fork.
func NewAdviser(ctx context.Context, f *Frozen) (*Adviser, error) {
	child, err := onThread(f.t, func() (*Frozen, error) { return f.fork(ctx, unix.CLONE_VM) })
	if err != nil {
		return nil, errorf(f.PID, "share the address space: %w", err)
	}
	child.stub = 0 // it goes when f is thawed
	return &Adviser{child, f.PID}, nil
}

// Advise calls madvise(2), on the thread of the process's tracer.
//
// Expected errors: *kernel.Error with the call's errno; kernel.ErrGone; kernel.ErrTimeout; ErrUnsupported.
func (a *Adviser) Advise(ctx context.Context, r kernel.Range, how uint64) error {
	return a.f.t.Do(func() error {
		code := make([]byte, arch.SyscallLen)
		if err := a.f.ReadMem(a.f.gadget, code); err != nil || string(code) != arch.SyscallInsn {
			return errorf(a.f.PID, "the program has unmapped the code at %#x: %w", a.f.gadget, ErrUnsupported)
		}
		ret, err := a.f.step(ctx, a.f.Leader(), unix.SYS_MADVISE, r.Start, r.Len(), how)
		if errno := Errno(ret); err == nil && errno != 0 {
			return &kernel.Error{Op: "inject madvise", PID: a.f.PID, Errno: errno}
		}
		return err
	})
}

// Alone reports whether the process has left the address space: it has ended, or executed another program.
func (a *Adviser) Alone() bool {
	order, err := kernel.Polling().Kcmp(a.of, a.f.PID, kernel.KcmpVM, 0, 0)
	return order != 0 || err != nil
}

// Close ends the adviser, like Frozen.Discard.
func (a *Adviser) Close() error { return a.f.Discard() }
