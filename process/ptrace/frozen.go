package ptrace

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Thread is a stopped thread of a Frozen process.
type Thread struct {
	TID int // in our pid namespace

	// Regs and SigMask are what the thread resumes with when it is thawed: initially their values
	// at the stop. Change them with SetRegs and SetSigMask.
	Regs    kernel.Regs
	SigMask uint64

	// Signal is not 0 when the thread was stopped on its way to handle that
	// signal, which is no longer queued then; SigInfo are its 128 bytes. Thaw
	// delivers it. DropSignal forgets it.
	Signal  unix.Signal
	SigInfo []byte

	running   bool // not known to be stopped: wait before anything else
	known     bool // Regs and SigMask were read
	atSignal  bool // the stop is a signal-delivery-stop, from which detaching delivers
	sigstop   bool // a SIGSTOP arrived during an injection and must be resent
	inCall    bool // the stop is inside a call of ours, which has not returned yet
	foreign   bool // the kernel has registers or a mask of ours: restore before anything else
	dirty     bool // Regs or SigMask differ from what the kernel has
	hidesMask bool // SigMask may be that of the call it waits in: see readSavedMask
	rseqDone  bool // already checked whether it is inside a restartable sequence

	parked *kernel.Regs // what it was parked with, if it was

	nap  nap           // what it did before the stop
	end  time.Duration // CLOCK_MONOTONIC: when the call that it was stopped in times out; 0: never
	left time.Duration // set by SetLeft
	// since is when a call on a socket began, until readSocketLimit has set end.
	since time.Duration
}

// Frozen is a process whose threads are all stopped.
type Frozen struct {
	PID     int // in our pid namespace
	Threads []*Thread

	// GroupStop is the signal (SIGSTOP, SIGTSTP, ...) that had stopped the
	// process before it was frozen, or 0. It stays stopped when thawed.
	GroupStop unix.Signal

	// LeaveStopped makes Thaw stop the process by SIGSTOP before it releases any thread: the
	// process executes no instruction until it gets SIGCONT.
	LeaveStopped bool
	// StopBy is the signal to use instead of SIGSTOP, if it is certain to stop the process.
	StopBy unix.Signal

	filters *[2]int // seccomp mode and number of filters of the first thread, once they were found harmless
	options int     // of ptrace(2), for all threads: SuspendFilters sets one

	// intercepted says that its Resident intercepts its calls, which fail while no tracer takes their stops.
	intercepted bool
	hasFilters  bool // as that Resident knows: the process has filters of its own

	loan        *borrowed // from the Resident that traces it otherwise
	newHandlers bool      // signal handlers were set, so a Resident may want it
	resident    bool      // one thread of a Resident: no batch can run

	t      *Tracer
	sys    *kernel.Sys
	stub   uint64 // address of the stub, 0 when not mapped
	gadget uint64 // address of a syscall instruction, 0 when not searched
	avoid  []kernel.Range
	maps   []procfs.Map // see KnownMaps; nil when they have to be read
	// helpers are children that Fork made and the process must reap.
	helpers []int
	ids     map[uint64]*ipcIDs    // by the call that controls their kind
	lags    map[int]time.Duration // by processor
	opening sync.Mutex            // held while mem is opened
	mem     *os.File              // /proc/PID/mem, opened on demand
	over    bool                  // thawed or gone
}

// Tracer returns the tracer that f belongs to.
func (f *Frozen) Tracer() *Tracer { return f.t }

// Leader returns the thread whose id is the process id.
func (f *Frozen) Leader() *Thread { return f.Thread(f.PID) }

// Thread returns the thread tid, or nil.
func (f *Frozen) Thread(tid int) *Thread {
	for _, th := range f.Threads {
		if th.TID == tid {
			return th
		}
	}
	return nil
}

// SetRegs makes th resume with r when it is thawed. An image's registers are taken as they are:
// orig_rax -1 keeps the kernel from restarting a call.
func (f *Frozen) SetRegs(th *Thread, r kernel.Regs) {
	th.Regs, th.dirty = r, true
	th.end, th.left = 0, 0
}

// SetSigMask makes th resume with mask when it is thawed.
func (f *Frozen) SetSigMask(th *Thread, mask uint64) { th.SigMask, th.dirty = mask, true }

// DropSignal forgets the signal that th was about to handle.
func (f *Frozen) DropSignal(th *Thread) { th.Signal, th.SigInfo = 0, nil }

// XState reads the extended registers of th.
func (f *Frozen) XState(th *Thread) (b []byte, err error) {
	return onThread(f.t, func() ([]byte, error) { return f.sys.GetXState(th.TID) })
}

// SetXState writes the extended registers of th, at once.
func (f *Frozen) SetXState(th *Thread, b []byte) error {
	return f.t.Do(func() error { return f.sys.SetXState(th.TID, b) })
}

// Rseq reads the restartable-sequences registration of th.
func (f *Frozen) Rseq(th *Thread) (r kernel.Rseq, err error) {
	return onThread(f.t, func() (kernel.Rseq, error) { return f.sys.GetRseq(th.TID) })
}

// Pending reads the queued signals of th, or with shared those of the process,
// 128 bytes of siginfo_t each. The signal in th.Signal is not among them.
func (f *Frozen) Pending(th *Thread, shared bool) (list [][]byte, err error) {
	return onThread(f.t, func() ([][]byte, error) { return f.sys.PeekSigInfo(th.TID, shared) })
}

// ReadMem fills buf from addr. Safe from any goroutine.
func (f *Frozen) ReadMem(addr uint64, buf []byte) error { return f.sys.ReadMem(f.PID, addr, buf) }

// WriteMem stores buf at addr, which must be writable for the process. Safe
// from any goroutine.
func (f *Frozen) WriteMem(addr uint64, buf []byte) error { return f.sys.WriteMem(f.PID, addr, buf) }

// ReadMemV fills the buffers from the ranges; see kernel.Sys.ReadMemV.
func (f *Frozen) ReadMemV(local [][]byte, remote []kernel.Range) error {
	return f.sys.ReadMemV(f.PID, local, remote)
}

// WriteMemV is the inverse of ReadMemV.
func (f *Frozen) WriteMemV(local [][]byte, remote []kernel.Range) error {
	return f.sys.WriteMemV(f.PID, local, remote)
}

// WriteForce stores buf at addr even where the process may not write.
func (f *Frozen) WriteForce(addr uint64, buf []byte) error {
	if err := f.OpenMem(); err != nil {
		return err
	}
	return f.sys.WriteForce(f.mem, f.PID, addr, buf)
}

// ReadForce fills buf from addr even where the process may not read.
func (f *Frozen) ReadForce(addr uint64, buf []byte) error {
	if err := f.OpenMem(); err != nil {
		return err
	}
	return f.sys.ReadForce(f.mem, f.PID, addr, buf)
}

// OpenMem opens /proc/PID/mem ahead of ReadForce and WriteForce. Safe from any
// goroutine, as those are.
func (f *Frozen) OpenMem() error {
	f.opening.Lock()
	defer f.opening.Unlock()
	if f.mem != nil {
		return nil
	}
	m, err := os.OpenFile(procfs.Path(f.PID, "mem"), os.O_RDWR, 0)
	if err != nil {
		return errorf(f.PID, "%w", err)
	}
	f.mem = m
	return nil
}

// Maps reads the mappings of the process without the stub.
func (f *Frozen) Maps() ([]procfs.Map, error) {
	maps, err := procfs.Maps(f.PID)
	return f.withoutStub(maps), err
}

// KnownMaps is f.Maps, but reads them again only if a call was injected since the last time. So it misses what others
// do meanwhile to the names of mapped files. All callers get the same list.
func KnownMaps(f *Frozen) ([]procfs.Map, error) {
	return onThread(f.t, func() ([]procfs.Map, error) {
		if f.maps != nil {
			return f.maps, nil
		}
		maps, err := f.Maps()
		if err == nil {
			f.maps = maps
		}
		return maps, err
	})
}

// SMaps is Maps with VmFlags.
func (f *Frozen) SMaps() ([]procfs.Map, error) {
	maps, err := procfs.SMaps(f.PID)
	return f.withoutStub(maps), err
}

func (f *Frozen) withoutStub(maps []procfs.Map) []procfs.Map {
	if f.stub == 0 {
		return maps
	}
	return slices.DeleteFunc(maps, func(m procfs.Map) bool { return m.Start < f.stub+stubReach && m.End > f.stub })
}

// Settle does part of the work of Thaw early, before other processes are running again: it unmaps
// the stub and restores the threads' registers. Thaw repeats any step that failed; nothing may be
// injected in between.
//
// Expected errors: as for Thaw.
func (f *Frozen) Settle(ctx context.Context) error {
	return f.t.Do(func() error {
		if f.over {
			return nil
		}
		err := errors.Join(f.reapHelpers(ctx), f.detours(ctx, true), f.dropStub(ctx))
		for _, th := range f.Threads {
			err = errors.Join(err, f.settle(th))
		}
		return err
	})
}

// Thaw unmaps the stub, gives every thread its registers, mask and signal, and
// detaches. It does as much as it can: a thread that was killed meanwhile is
// reaped, other errors are returned after all threads were let go. Thawing
// twice is harmless.
//
// Expected errors: ErrGone when the whole process was killed meanwhile.
func (f *Frozen) Thaw(ctx context.Context) error {
	return f.t.Do(func() error {
		if f.over {
			return nil
		}
		f.over = true
		err := twice(func() error { return f.reapHelpers(ctx) })
		if e := twice(func() error { return f.detours(ctx, true) }); !errors.Is(e, kernel.ErrGone) {
			err = errors.Join(err, e)
		}
		err = errors.Join(err, f.dropStub(ctx))
		if f.mem != nil {
			_ = f.mem.Close() // opened for writing through the page tables: nothing is buffered
		}
		if f.LeaveStopped { // pending until the threads are detached (ptrace(2), signal(7))
			err = errors.Join(err, f.signal("leave stopped", f.stopSignal()))
		}
		err = errors.Join(err, f.stopAgain())
		gone := 0
		clear(f.t.waiting)
		err = errors.Join(err, f.parkAll())
		defer f.endLoan(waitLimit)
		for _, th := range slices.Backward(f.Threads) { // the kernel reports the end of a killed leader last
			e := f.release(th)
			if errors.Is(e, kernel.ErrGone) {
				gone++
				continue
			}
			err = errors.Join(err, e)
		}
		if gone == len(f.Threads) {
			return errorf(f.PID, "thaw: %w", kernel.ErrGone)
		}
		return err
	})
}

// stopAgain resends a SIGSTOP that an injection has taken, before any thread is released. Otherwise the
// process would run for a moment, although its sender counts on the stop, as a lease does.
func (f *Frozen) stopAgain() error {
	if !ForgetStop(f.Threads) {
		return nil
	}
	for _, th := range f.Threads { // a thread takes its own signals first, and so no SIGCHLD for the same stop of a child
		_ = unix.Tgkill(f.PID, th.TID, unix.SIGSTOP) // it may have been killed
	}
	return f.signal("stop again", unix.SIGSTOP)
}

// ForgetStop keeps Thaw from resending a SIGSTOP that an injection has taken, and reports whether there was one.
func ForgetStop(threads []*Thread) (taken bool) {
	for _, th := range threads {
		taken, th.sigstop = taken || th.sigstop, false
	}
	return taken
}

// signal sends sig to the process. It is no error if the process has ended.
func (f *Frozen) signal(purpose string, sig unix.Signal) error {
	if err := unix.Kill(f.PID, sig); err != nil && !errors.Is(err, unix.ESRCH) {
		return errorf(f.PID, "%s: %w", purpose, err)
	}
	return nil
}

// Kill ends the process with SIGKILL and reaps its threads as far as they are
// ours to wait for.
func (f *Frozen) Kill() error {
	return f.t.Do(func() error {
		f.over = true
		defer f.endLoan(0)
		if f.mem != nil {
			_ = f.mem.Close()
		}
		if err := f.signal("kill", unix.SIGKILL); err != nil {
			return err
		}
		deadline := time.Now().Add(waitLimit)
		for i := len(f.Threads) - 1; i >= 0; i-- {
			f.reap(f.Threads[i], deadline)
		}
		return nil
	})
}

// reap waits for the end of a killed thread; other stops are skipped.
func (f *Frozen) reap(th *Thread, deadline time.Time) {
	for {
		err := twice(func() error {
			_, err := f.sys.WaitStop(th.TID, deadline)
			return err
		})
		if err != nil {
			return // gone, reaped by somebody else, or late: the kernel releases it with our thread
		}
	}
}

// release restores the state of th and detaches from it. Each step is retried once, so that a
// transient failure does not leave the thread attached.
func (f *Frozen) release(th *Thread) error {
	f.noteWait(th)
	err := f.settle(th)
	if errors.Is(err, kernel.ErrGone) {
		f.reap(th, time.Now().Add(waitLimit))
		return err
	}
	deliver := th.Signal
	switch {
	case th.Signal != 0 && th.atSignal:
		// The stop may be a SIGTRAP of ours: give the signal its own siginfo.
		err = errors.Join(err, twice(func() error { return f.sys.SetSigInfo(th.TID, th.SigInfo) }))
	case th.Signal != 0:
		// An injection was cut off at a stop of another kind. The signal is not
		// lost, but comes from us.
		deliver = 0
		err = errors.Join(err, unix.Tgkill(f.PID, th.TID, th.Signal))
	}
	e := twice(func() error { return f.sys.Detach(th.TID, deliver) })
	if errors.Is(e, kernel.ErrGone) {
		f.reap(th, time.Now().Add(waitLimit))
		return e
	}
	if th.sigstop {
		err = errors.Join(err, f.signal("stop again", unix.SIGSTOP))
	}
	return errors.Join(err, e)
}

// settle makes the kernel's registers and mask of th equal to its fields.
func (f *Frozen) settle(th *Thread) error {
	if th.running {
		if err := f.halt(th); err != nil {
			return fmt.Errorf("proc: thread %d: stop again: %w", th.TID, err)
		}
	}
	if th.inCall {
		if err := f.leaveCall(th); err != nil {
			return fmt.Errorf("proc: thread %d: leave the call: %w", th.TID, err)
		}
	}
	if !th.foreign && !th.dirty {
		return nil
	}
	e1 := twice(func() error { return f.sys.SetRegs(th.TID, &th.Regs) })
	e2 := twice(func() error { return f.sys.SetSigMask(th.TID, th.SigMask) })
	if err := errors.Join(e1, e2); err != nil {
		return fmt.Errorf("proc: thread %d: restore: %w", th.TID, err)
	}
	th.foreign, th.dirty = false, false
	return nil
}

// twice retries fn once if it fails, unless the thread is gone.
func twice(fn func() error) error {
	err := fn()
	if err != nil && !errors.Is(err, kernel.ErrGone) {
		err = fn()
	}
	return err
}
