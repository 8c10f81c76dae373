package ptrace

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Resident does the work on registers for a tracer that stays attached (intercept/sigtrace). Its
// methods take one stopped thread of a running process, and never wait. Call them within
// Tracer.Do; threads must be seized with PTRACE_O_TRACESYSGOOD.
type Resident struct {
	// Filtered is set if the tracer intercepts calls. It has the threads with seccomp filters of their own.
	Filtered map[int]bool

	t     *Tracer
	busy  map[int]*errand // threads that are making a call of ours
	tried map[int]bool    // threads that have just mapped the page of detours, perhaps in vain
	shown map[int]bool    // threads that have not run since such a call, and so show their own mask

	gadgets map[int]uint64 // by process: the last Frozen.gadget, so that not every thread reads the mappings
}

// errand is a call of ours, and the state to which its thread returns.
type errand struct {
	before Parked
	nr     uint64
}

// errNoDetourPage asks a Resident to map the page of detours.
var errNoDetourPage = errors.New("the process has no page of detours")

// NewResident returns a Resident for the tracees of t.
func NewResident(t *Tracer) *Resident {
	return &Resident{t: t, busy: map[int]*errand{}, tried: map[int]bool{}, shown: map[int]bool{}, gadgets: map[int]uint64{}}
}

// Forget drops what is known of a thread that is not traced any more.
func (r *Resident) Forget(tid int) {
	delete(r.busy, tid)
	delete(r.tried, tid)
	delete(r.shown, tid)
	delete(r.gadgets, tid)
	delete(r.t.waiting, tid)
	delete(r.t.detours, tid)
}

// view presents a stopped thread as a frozen process.
func (r *Resident) view(pid, tid int) (f *Frozen, th *Thread, err error) {
	th = &Thread{TID: tid, known: true}
	f = &Frozen{PID: pid, Threads: []*Thread{th}, t: r.t, sys: r.t.sys, resident: true, intercepted: r.Filtered != nil, hasFilters: r.Filtered[tid]}
	if th.Regs, err = f.sys.GetRegs(tid); err == nil {
		th.SigMask, err = f.sys.GetSigMask(tid)
	}
	return f, th, err
}

// readyForCall is that of f, for a view.
func (r *Resident) readyForCall(f *Frozen, th *Thread) (*procfs.Status, error) {
	if at := r.gadgets[f.PID]; at != 0 && f.holds(at, []byte(arch.SyscallInsn)) {
		f.gadget = at
	}
	st, err := f.readyForCall(th)
	r.gadgets[f.PID] = f.gadget
	return st, err
}

// Park parks a thread and returns its state.
//
// Expected errors: ErrUnsupported, and the thread is unchanged; kernel.ErrGone.
func (r *Resident) Park(pid, tid int) (Parked, error) {
	f, th, err := r.view(pid, tid)
	if err != nil {
		return Parked{}, err
	}
	st, err := r.readyForCall(f, th)
	if err != nil {
		return Parked{}, err
	}
	p := Parked{Regs: th.Regs, Mask: th.SigMask, Sleeps: st.Sleeps}
	if w, ok := r.t.waiting[tid]; ok && w.regs == callKey(th.Regs) {
		p.Call, p.End = w.nr, w.end
	}
	parked := Parked{Regs: f.parkedRegs(th), Mask: ^uint64(0)}
	return p, parked.restore(f.sys, tid)
}

// Unpark gives a thread the state p if it is parked, and reports whether it was.
func (r *Resident) Unpark(tid int, p Parked) bool {
	regs, err := r.t.sys.GetRegs(tid)
	return err == nil && isParked(&regs) && p.restore(r.t.sys, tid) == nil
}

// InterruptedCall returns the system call that a thread with regs leaves with EINTR if a handler
// without SA_RESTART runs next, and repeats otherwise. Such a call has had no effect.
func InterruptedCall(regs *kernel.Regs) (nr uint64, args [6]uint64, ok bool) {
	return arch.Call(regs), arch.Args(regs), InCall(regs) && -int64(arch.Result(regs)) == restartSys
}

// InCall reports whether a thread with regs has stopped on its way out of a 64-bit system call.
func InCall(regs *kernel.Regs) bool { return arch.Native(regs) && arch.InCall(regs) }

// CallStop is the signal in the status of a stop at the entry or exit of a system call.
const CallStop = unix.SIGTRAP | 0x80

// Restart is the result that makes the kernel repeat a call after any signal handler.
const Restart = unix.Errno(restartNoIntr)

// Interrupted is the result of an InterruptedCall.
const Interrupted = unix.Errno(restartSys)

// InterruptedTimed is Interrupted for a socket with a timeout: after any signal handler the call fails with EINTR, also with
// SA_RESTART. Source: signal(7).
const InterruptedTimed = unix.Errno(restartNoHand)

// RestartCall makes a thread repeat its InterruptedCall after the handler.
func (r *Resident) RestartCall(tid int, regs kernel.Regs) error {
	arch.SetResult(&regs, errnoResult(Restart))
	return r.t.sys.SetRegs(tid, &regs)
}

// HideStop lets a call continue that only a tracer's stop interrupted, as Thaw does. If it returns
// busy, the thread is running a call of ours: pass its stops to Step.
//
// Expected errors: kernel.ErrGone.
func (r *Resident) HideStop(ctx context.Context, pid, tid int) (busy bool, err error) {
	f, th, err := r.view(pid, tid)
	if err != nil {
		return false, err
	}
	before := Parked{Regs: th.Regs, Mask: th.SigMask}
	if err := f.readTransfer(th); err != nil {
		return false, err
	}
	if err := f.readWait(th); err != nil {
		return false, err
	}
	if err = f.detours(ctx, true); errors.Is(err, errNoDetourPage) {
		if _, err = r.readyForCall(f, th); err == nil && !r.tried[tid] {
			return true, r.begin(f, th, before, unix.SYS_MMAP, detourPageArgs()...)
		}
		err = f.detours(ctx, false)
	}
	delete(r.tried, tid)
	delete(r.shown, tid)
	f.noteWait(th)
	return false, errors.Join(err, f.settle(th))
}

// begin has a thread make a call. Precondition: readyForCall.
func (r *Resident) begin(f *Frozen, th *Thread, before Parked, nr uint64, args ...uint64) error {
	r.busy[th.TID] = &errand{before: before, nr: nr}
	call := Parked{Regs: callRegs(th, f.gadget), Mask: ^uint64(0)}
	if hidesMask(&before.Regs) {
		call.Mask = injectMask
	}
	arch.SetNextCall(&call.Regs, nr, args...)
	if err := call.restore(f.sys, th.TID); err != nil {
		return err
	}
	return unix.PtraceSyscall(th.TID, 0)
}

// Busy reports whether HideStop has a thread run a call of ours.
func (r *Resident) Busy(tid int) bool {
	return r.busy[tid] != nil
}

// Step handles a stop of a Busy thread. After the call, the thread reports PTRACE_EVENT_STOP in the
// state in which HideStop found it; that also shows a group stop that has begun meanwhile.
//
// Expected errors: those of a thread that was killed.
func (r *Resident) Step(tid int, ws unix.WaitStatus) error {
	e := r.busy[tid]
	f, th, err := r.view(tid, tid)
	if err == nil && hidesMask(&e.before.Regs) {
		err = learnMask(f.sys, tid, &e.before.Mask)
	}
	switch sig := ws.StopSignal(); {
	case err != nil:
		return err
	case int(ws)>>16 == 0 && sig != CallStop:
		return unix.PtraceSyscall(tid, int(sig))
	case sig != CallStop || arch.Result(&th.Regs) == errnoResult(unix.ENOSYS): // the latter: at its entry
		return unix.PtraceSyscall(tid, 0)
	}
	r.tried[tid], r.shown[tid] = r.tried[tid] || e.nr == unix.SYS_MMAP, true
	if at := arch.Result(&th.Regs); e.nr == unix.SYS_MMAP && Errno(int64(at)) == 0 && f.WriteForce(at, detourCode()) == nil {
		if st, err := procfs.ReadStatus(tid); err == nil {
			r.t.detours[st.Tgid] = at
		}
	}
	if f.mem != nil {
		_ = f.mem.Close() // nothing is buffered
	}
	delete(r.busy, tid)
	return errors.Join(e.before.restore(f.sys, tid), f.sys.Interrupt(tid), f.sys.Cont(tid, 0))
}
