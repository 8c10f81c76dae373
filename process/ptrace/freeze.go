package ptrace

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ErrUnsupported marks a process that cannot be worked on; the text says why.
var ErrUnsupported = errors.New("process not supported")

// Unsupported is ErrUnsupported with a reason that needs no context.
type Unsupported string

// Error implements error.
func (u Unsupported) Error() string { return string(u) }

// Unwrap returns ErrUnsupported.
func (Unsupported) Unwrap() error { return ErrUnsupported }

// Freeze stops every thread of process pid and returns it. On an error the
// process runs on as it did.
//
// Expected errors: kernel.ErrGone; *kernel.Error with EPERM (another user's,
// or traced already); ErrUnsupported (32-bit, its main thread ended);
// kernel.ErrTimeout (a thread hangs inside the kernel); those of ctx.
func (t *Tracer) Freeze(ctx context.Context, pid int) (*Frozen, error) {
	f := &Frozen{PID: pid, t: t, sys: t.sys}
	err := t.Do(func() error {
		defer reapThreads(pid)()
		deadline := deadlineOf(ctx)
		if err := f.freeze(ctx); err != nil {
			f.giveUp(deadline)
			return err
		}
		return nil
	})
	if errors.Is(err, kernel.ErrGone) {
		awaitParentTold(pid)
	}
	if err != nil {
		return nil, errorf(pid, "freeze: %w", err)
	}
	return f, nil
}

// reapThreads reaps the seized threads of a process that end, until stop is called. The tracer's own
// thread may be unable to: PTRACE_SEIZE waits for an execve of the process, and both that and the
// end of the main thread wait until the other threads are reaped.
func reapThreads(pid int) (stop func()) {
	done := make(chan struct{})
	var reaper sync.WaitGroup
	reaper.Go(func() {
		for pause := time.Duration(0); ; {
			select {
			case <-done:
				return
			case <-time.After(max(pause, 50*time.Millisecond)):
			}
			pause = time.Duration(reapEnded(pid)) * time.Millisecond / 4 // else the looks would slow the freeze down
		}
	})
	return func() { close(done); reaper.Wait() }
}

// reapEnded reaps the seized threads of a process that have ended, but for the main thread. It returns how many it examined.
func reapEnded(pid int) int {
	var sys *kernel.Sys
	tids, _ := procfs.Tasks(pid) //nolint:errcheck // it has ended
	for _, tid := range tids {
		if st, err := procfs.ReadStatus(tid); err == nil && st.State == 'Z' && tid != pid {
			_, _, _ = sys.TryWait(tid) //nolint:errcheck // fails if another process traces it
		}
	}
	return len(tids)
}

// deadlineOf returns ctx's deadline, or a default one. It moves with progress, so each wait asks anew.
func deadlineOf(ctx context.Context) time.Time {
	if d, ok := ctx.Deadline(); ok {
		return d
	}
	return time.Now().Add(waitLimit)
}

func (f *Frozen) freeze(ctx context.Context) error {
	st, err := procfs.ReadStat(f.PID)
	if err != nil {
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
			return kernel.ErrGone
		}
		return err
	}
	if st.State == 'Z' || st.State == 'X' {
		if !Ended(f.PID) {
			return fmt.Errorf("main thread has ended: %w", ErrUnsupported)
		}
		return kernel.ErrGone
	}
	if err := f.stopAll(ctx); err != nil {
		return err
	}
	if f.Leader() == nil && len(f.Threads) > 0 {
		return fmt.Errorf("main thread has ended: %w", ErrUnsupported)
	}
	if f.Leader() == nil {
		return kernel.ErrGone
	}
	if err := f.checkThreads(); err != nil {
		return err
	}
	for _, th := range f.Threads {
		if err := readSavedMask(ctx, f, th); err != nil {
			return err
		}
	}
	for _, th := range f.Threads {
		if th.Signal != 0 {
			if err := f.requeue(ctx, th); err != nil {
				return err
			}
		}
		readSocketLimit(ctx, f, th)
		// From now on a call that readWait repeats is repeated even if we are
		// killed.
		if err := f.settle(th); err != nil {
			return err
		}
	}
	return nil
}

// Ended reports whether process pid has ended. A process whose main thread has ended looks like a
// zombie, but keeps running while it has other threads; if the whole process is exiting, those
// threads disappear soon.
func Ended(pid int) bool {
	for range 50 {
		st, err := procfs.ReadStat(pid)
		if err != nil {
			return errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH)
		}
		if st.State != 'Z' && st.State != 'X' {
			return false
		}
		if tids, err := procfs.Tasks(pid); err != nil || len(tids) < 2 {
			awaitParentTold(pid)
			return true
		}
		time.Sleep(time.Millisecond)
	}
	return false
}

// requeue puts the signal that th was about to handle back into the queue: it would be lost if the
// tracer, which holds it, were killed. The thread itself queues it, as only it may claim that the
// kernel or another process sent it.
//
// A program that cannot be injected into keeps th.Signal.
func (f *Frozen) requeue(ctx context.Context, th *Thread) error {
	if th.Signal == unix.SIGTRAP { // our own stops come as SIGTRAP
		return nil
	}
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return err
	}
	if own, err := ownFilters(f, st); err != nil || own { // a checkpoint reports them
		return err
	}
	b := f.Batch(th)
	b.Call(unix.SYS_RT_TGSIGQUEUEINFO, uint64(st.NSTgid[len(st.NSTgid)-1]), uint64(st.Inner()),
		uint64(th.Signal), b.Bytes(th.SigInfo))
	err = b.Run(ctx)
	if err != nil && f.isQueued(th) {
		err = nil // the failure came after the call
	}
	if errors.Is(err, ErrUnsupported) {
		return nil
	}
	if err == nil {
		f.DropSignal(th)
	}
	return err
}

// isQueued looks for the signal of th among the pending ones.
func (f *Frozen) isQueued(th *Thread) bool {
	var list [][]byte
	err := twice(func() (err error) {
		list, err = f.sys.PeekSigInfo(th.TID, false)
		return err
	})
	return err == nil && slices.ContainsFunc(list, func(b []byte) bool { return bytes.Equal(b, th.SigInfo) })
}

// stopAll stops threads until no new one appears. A thread that ended is examined only once: as a
// zombie it may be listed for as long as its parent is frozen.
func (f *Frozen) stopAll(ctx context.Context) error {
	ended := map[int]bool{}
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		n, err := f.stopNew(ctx, ended)
		if err != nil || n == 0 {
			return err
		}
	}
}

// stopNew stops the threads that are not stopped yet and returns how many it
// found. Those that had ended are added to ended and not counted again. All are
// told to stop before the first one is waited for.
func (f *Frozen) stopNew(ctx context.Context, ended map[int]bool) (int, error) {
	tids, err := procfs.Tasks(f.PID)
	if err != nil {
		if errors.Is(err, os.ErrNotExist) {
			return 0, kernel.ErrGone
		}
		return 0, err
	}
	var fresh []*Thread
	seen := 0
	for _, tid := range tids {
		if f.Thread(tid) != nil || ended[tid] {
			continue
		}
		seen++
		ok, err := f.seize(tid, deadlineOf(ctx))
		if err != nil {
			return 0, err
		}
		ended[tid] = !ok
		if ok {
			th := &Thread{TID: tid, running: true}
			f.Threads = append(f.Threads, th)
			fresh = append(fresh, th)
			progress.Made()
		}
	}
	for _, th := range fresh {
		th.nap = f.napOf(th.TID)
		progress.Made()
	}
	var asked []*Thread
	for _, th := range fresh {
		switch err := f.sys.Interrupt(th.TID); {
		case errors.Is(err, kernel.ErrGone): // reaped; after an execve its id may be another thread's
			f.forget(th)
		case err != nil:
			return 0, err
		default:
			asked = append(asked, th)
			progress.Made()
		}
	}
	for _, th := range asked {
		if err := f.firstStop(th, deadlineOf(ctx)); err != nil {
			return 0, err
		}
	}
	return seen, nil
}

// seize attaches to tid; false means that the thread ended meanwhile.
func (f *Frozen) seize(tid int, deadline time.Time) (bool, error) {
	err := f.sys.Seize(tid, callStops(f))
	// A Resident drops a process at execve, and may take it again before we have it.
	for tries := 5; tries > 0 && errors.Is(err, unix.EPERM) && f.loan == nil; tries-- {
		resident := residentOf(tid)
		if resident == 0 {
			break
		}
		if err := f.borrow(resident, deadline); err != nil {
			return false, err
		}
		err = f.sys.Seize(tid, callStops(f))
	}
	if err == nil {
		return true, nil
	}
	if errors.Is(err, kernel.ErrGone) {
		return false, nil
	}
	st, serr := procfs.ReadThreadStat(tid)
	if serr != nil || st.State == 'Z' || st.State == 'X' {
		return false, nil //nolint:nilerr // it has ended
	}
	return false, err
}

// firstStop waits for the stop that Interrupt asked for and notes what kind of
// stop it is. A thread that ended instead is dropped.
func (f *Frozen) firstStop(th *Thread, deadline time.Time) error {
	ws, err := awaitStop(f.sys, f.PID, th.TID, deadline, true)
	if errors.Is(err, kernel.ErrGone) || errors.Is(err, unix.ECHILD) { // the latter: reapThreads was faster
		f.forget(th)
		return nil
	}
	if err != nil {
		return err
	}
	th.running = false
	if event := int(ws) >> 16; event == kernel.EventStop {
		if sig := ws.StopSignal(); sig != unix.SIGTRAP {
			f.GroupStop = sig
		}
	} else if event == 0 {
		th.Signal, th.atSignal = ws.StopSignal(), true
	}
	if err := f.readThread(th); err != nil || !f.t.Fatal {
		return err
	}
	return f.setOptions(th.TID, 0) // not earlier: giveUp releases a thread that never stops by ending the tracer's
}

// readThread reads the state with which the thread will resume. This is done at once, since every
// exit path has to hide the stop from the program.
func (f *Frozen) readThread(th *Thread) error {
	for _, read := range []func() error{
		func() (err error) { th.Regs, err = f.sys.GetRegs(th.TID); return err },
		func() error { th.hidesMask = hidesMask(&th.Regs); return f.unpark(th) },
		func() (err error) { th.SigMask, err = f.sys.GetSigMask(th.TID); return err },
		func() (err error) {
			if th.Signal != 0 {
				th.SigInfo, err = f.sys.GetSigInfo(th.TID)
			}
			return err
		},
		func() error { return f.readTransfer(th) },
		func() error { return f.readWait(th) },
	} {
		if err := twice(read); err != nil {
			return err
		}
	}
	th.known = true
	f.newHandlers = f.newHandlers || arch.Call(&th.Regs) == unix.SYS_RT_SIGACTION
	return nil
}

func (f *Frozen) forget(th *Thread) {
	f.Threads = slices.DeleteFunc(f.Threads, func(x *Thread) bool { return x == th })
}

// checkThreads puts the leader first and refuses what cannot be worked on.
func (f *Frozen) checkThreads() error {
	for i, th := range f.Threads {
		if !arch.Native(&th.Regs) {
			return fmt.Errorf("32-bit code: %w", ErrUnsupported)
		}
		if th.TID == f.PID {
			f.Threads[0], f.Threads[i] = th, f.Threads[0]
		}
	}
	return nil
}

// giveUp releases a process that could not be frozen. Threads that never stopped cannot be
// detached from; in that case the tracer's OS thread is replaced, which releases them. Their calls
// may then end early, so they have until the deadline of the freeze to stop.
func (f *Frozen) giveUp(deadline time.Time) {
	stuck := false
	for _, th := range slices.Clone(f.Threads) { // those that ended leave the list
		if th.running {
			_ = f.sys.Interrupt(th.TID) // it may not have been asked yet
			err := f.firstStop(th, time.Now().Add(max(time.Until(deadline), 100*time.Millisecond)))
			stuck = stuck || err != nil && th.running
		}
	}
	unread := slices.ContainsFunc(f.Threads, func(th *Thread) bool { return !th.known })
	if !stuck && !unread && f.checkThreads() == nil && f.Leader() != nil {
		ctx := context.Background()
		_ = errors.Join(f.detours(ctx, true), f.dropStub(ctx)) // otherwise calls restart with their full timeout
	} else {
		_ = f.detours(context.Background(), false) // likewise; and transfers return their count so far
	}
	_ = f.parkAll() // the freeze has failed anyway
	defer f.endLoan(100 * time.Millisecond)
	_ = f.stopAgain()                               // fails only if the process is not ours to signal any more
	for _, th := range slices.Backward(f.Threads) { // as in Thaw
		if th.running {
			continue
		}
		if err := f.release(th); err != nil && !errors.Is(err, kernel.ErrGone) {
			stuck = true
		}
	}
	f.over = true
	if stuck {
		f.t.renew()
	}
}
