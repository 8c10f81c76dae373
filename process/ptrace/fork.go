package ptrace

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// exitOnKill is PTRACE_O_EXITKILL: the tracee dies with its tracer.
const exitOnKill = unix.PTRACE_O_EXITKILL

// forkEvents report the new process to the tracer, whatever its exit signal.
const forkEvents = unix.PTRACE_O_TRACEFORK | unix.PTRACE_O_TRACEVFORK | unix.PTRACE_O_TRACECLONE

// Fork makes a copy-on-write copy of the process: one thread that never runs the program, stopped,
// traced by the same Tracer. The copy exists to be read (ReadMem and the like, from any goroutine)
// while f continues; the caller kills it. It has the memory that f has now, except what a fork
// does not copy: mappings with MADV_DONTFORK are missing, those with MADV_WIPEONFORK are empty,
// shared ones are shared.
//
// f does not notice: the copy is made by a helper process, which f reaps before it runs again. The
// copy is therefore a child not of f but of the nearest reaper above f. It sends no signal, has no
// open descriptors, and has a session of its own. It dies with the tracer.
//
// Precondition: none of the ancestors of f that the caller also works on reaps orphans.
//
// Expected errors: ErrReaper; *kernel.Error with EAGAIN or ENOMEM (limits),
// EPERM; ErrUnsupported. f is as before then. Source: clone(2), close_range(2),
// ptrace(2), prctl(2) PR_SET_CHILD_SUBREAPER.
func (f *Frozen) Fork(ctx context.Context) (child *Frozen, err error) {
	child, err = onThread(f.t, func() (*Frozen, error) { return f.fork(ctx, 0) })
	if err != nil {
		return nil, errorf(f.PID, "fork: %w", err)
	}
	return child, nil
}

// ErrReaper means that orphans are reparented to the process itself: it is pid 1 of its pid
// namespace, or has set PR_SET_CHILD_SUBREAPER.
var ErrReaper = errors.New("the program reaps orphans, and would see a fork")

// fork makes the orphan, with further flags of clone(2).
func (f *Frozen) fork(ctx context.Context, flags uint64) (child *Frozen, err error) {
	if err := f.ensureStub(ctx, f.Leader()); err != nil {
		return nil, err
	}
	b := &Batch{f: f, th: f.Leader(), addr: f.stub + stubData}
	reaper := b.Alloc(8)
	pid := b.Call(unix.SYS_GETPID)
	b.Call(unix.SYS_PRCTL, unix.PR_GET_CHILD_SUBREAPER, reaper)
	// The helper shares memory and descriptors with f; it copies nothing.
	helper, err := f.forkFrom(ctx, b, forkEvents, unix.CLONE_VM|unix.CLONE_FILES)
	if err != nil {
		return nil, err
	}
	defer func() {
		err = errors.Join(err, helper.Kill(), twice(func() error { return f.reapHelpers(ctx) }))
		if err != nil && child != nil {
			err = errors.Join(err, child.Kill())
			child = nil
		}
	}()
	raw, err := b.Read(reaper, 4)
	if err != nil {
		return nil, err
	}
	if pid.Ret == 1 || binary.LittleEndian.Uint32(raw) != 0 {
		return nil, ErrReaper
	}
	// An empty table of descriptors and a session of its own, which the child
	// inherits.
	b = &Batch{f: helper, th: helper.Leader(), addr: f.stub + stubData}
	b.Call(unix.SYS_CLOSE_RANGE, 0, uint64(^uint32(0)), unix.CLOSE_RANGE_UNSHARE)
	b.Call(unix.SYS_SETSID)
	return helper.forkFrom(ctx, b, forkEvents|exitOnKill, unix.CLONE_FILES|flags)
}

// forkFrom has the leader of f carry out the calls of b, and then clone with flags and no exit
// signal. options are the ptrace options of f meanwhile; the new process inherits them.
func (f *Frozen) forkFrom(ctx context.Context, b *Batch, options int, flags uint64) (child *Frozen, err error) {
	calls := b.calls
	all := calls
	if err := f.checkCalls(&all); err != nil {
		return nil, err
	}
	if err := f.sys.Check("inject clone", f.PID); err != nil {
		return nil, err
	}
	if err := f.writeBatch(ctx, b.th, b.data, calls); err != nil {
		return nil, err
	}
	if err := f.setOptions(b.th.TID, options); err != nil {
		return nil, err
	}
	born, err := f.runFork(ctx, b.th, flags, len(calls))
	err = errors.Join(err, twice(func() error { return f.setOptions(b.th.TID, options&exitOnKill) }))
	if err == nil {
		err = f.readResults(calls)
	}
	for i := range calls {
		if err == nil {
			err = calls[i].Err()
		}
	}
	if born == 0 {
		return nil, errors.Join(err, f.endStrays(ctx, flags))
	}
	child = f.newborn(born)
	if flags&unix.CLONE_VM != 0 {
		f.helpers = append(f.helpers, born)
	}
	if err == nil {
		err = twice(func() error {
			_, err := f.wait(child.Leader(), deadlineOf(ctx))
			return err
		})
	}
	if err == nil && options&exitOnKill != 0 {
		err = twice(func() error { return f.setOptions(born, exitOnKill) })
	}
	if err != nil {
		return nil, errors.Join(err, child.Kill(), twice(func() error { return f.reapHelpers(ctx) }))
	}
	return child, nil
}

// newborn describes a process that came out of forkCode in f's leader: it is
// attached, and stopped before the instruction that tests rax.
func (f *Frozen) newborn(pid int) *Frozen {
	th := &Thread{
		TID: pid, Regs: callRegs(f.Leader(), f.stub+forkChild), SigMask: ^uint64(sigTrapBit),
		running: true, rseqDone: true, // registrations are not inherited where memory is shared
	}
	arch.SetResult(&th.Regs, 0)
	return &Frozen{PID: pid, Threads: []*Thread{th}, t: f.t, sys: f.sys, stub: f.stub, gadget: f.gadget, options: f.options, intercepted: f.intercepted}
}

// runFork has th carry out n records and clone with flags, and returns the pid of the
// new process in our pid namespace, 0 when none is known. Afterwards th has its own registers and
// mask again.
func (f *Frozen) runFork(ctx context.Context, th *Thread, flags uint64, n int) (born int, err error) {
	if err := f.abortRseq(th); err != nil {
		return 0, err
	}
	r := f.loopRegs(th, forkEntry, uint64(n), false)
	setForkFlags(&r, flags)
	defer func() { err = errors.Join(err, f.settle(th)) }()
	if err := f.load(th, &r); err != nil {
		return 0, err
	}
	now, err := f.runTo(ctx, th, f.stub+forkEnd, func(int) (bool, error) {
		return false, twice(func() error {
			id, err := f.sys.EventMsg(th.TID)
			born = int(id)
			return err
		})
	})
	if err != nil {
		return born, err
	}
	if errno := Errno(forkResult(&now)); errno != 0 {
		return 0, &kernel.Error{Op: "inject clone", PID: f.PID, Errno: errno}
	}
	if born == 0 {
		return 0, fmt.Errorf("clone answered %d without an event", forkResult(&now))
	}
	return born, nil
}

// endStrays kills the processes that a failed fork left behind unreported: children of f that our
// own OS thread traces.
func (f *Frozen) endStrays(ctx context.Context, flags uint64) error {
	kids, err := procfs.Children(f.PID)
	if err != nil {
		return err
	}
	for _, pid := range kids {
		st, err := procfs.ReadStatus(pid)
		if err != nil || st.TracerPid != unix.Gettid() {
			continue // not ours, or gone
		}
		if flags&unix.CLONE_VM != 0 {
			f.helpers = append(f.helpers, pid)
		}
		if err := f.newborn(pid).Kill(); err != nil {
			return err
		}
	}
	return twice(func() error { return f.reapHelpers(ctx) })
}

// reapHelpers makes f reap its helpers that have ended; only f can do that.
func (f *Frozen) reapHelpers(ctx context.Context) error {
	for len(f.helpers) > 0 {
		st, err := procfs.ReadStatus(f.helpers[0])
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
			f.helpers = f.helpers[1:] // an earlier attempt reaped it before it failed
			continue
		}
		if err != nil {
			return err
		}
		ret, err := f.step(ctx, f.Leader(), unix.SYS_WAIT4, uint64(st.Inner()), 0, unix.WALL|unix.WNOHANG, 0)
		if err != nil {
			return err
		}
		if errno := Errno(ret); errno != 0 {
			return &kernel.Error{Op: "inject wait4", PID: f.PID, Errno: errno}
		}
		if ret == 0 {
			return fmt.Errorf("helper %d has not ended: %w", f.helpers[0], kernel.ErrTimeout)
		}
		f.helpers = f.helpers[1:]
	}
	return nil
}

// Discard ends a process that Fork made and waits until it is gone, so that its memory is free. A
// process with much memory takes longer than waitLimit to end. That is no error: it frees the rest by
// itself, and the Tracer reaps it later. Unlike Kill, Discard does not occupy the tracer's thread; call
// it after the last read of the process. Calling it again is harmless.
func (f *Frozen) Discard() error { return f.discard(time.Now().Add(waitLimit)) }

func (f *Frozen) discard(deadline time.Time) error {
	if f.over {
		return nil
	}
	f.over = true
	if f.mem != nil {
		_ = f.mem.Close() // only read
	}
	if err := f.signal("discard", unix.SIGKILL); err != nil {
		return err
	}
	for {
		err := twice(func() error {
			_, err := f.sys.WaitStop(f.PID, deadline)
			return err
		})
		switch {
		case errors.Is(err, kernel.ErrGone), errors.Is(err, unix.ECHILD):
			return nil
		case errors.Is(err, kernel.ErrTimeout):
			f.t.reapLater(f.PID)
			return nil
		case err != nil:
			return errorf(f.PID, "discard: %w", err)
		}
	}
}
