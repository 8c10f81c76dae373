package ptrace

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ResidentName begins the name of the thread that runs a Resident. The rest is the number of a
// socket or pipe in its process (door.go), so only those who may trace that process can reach it.
const ResidentName = "lam-tracer:"

// Loan is the message by which a Freeze borrows a process from a Resident. Ids are those of the
// Resident's pid namespace.
//
//  1. The borrower passes one end of a new stream through the Resident's socket, and sends PID.
//  2. The Resident parks the threads and answers with their state. PID is 0 if it has no interest
//     in the process, and the loan ends here.
//  3. To thaw, the borrower sends the new state, parks the threads, and shuts the stream down.
//  4. The Resident takes the threads back and closes the stream. It does so whenever the stream
//     ends, so a borrower that is killed leaves no thread parked.
type Loan struct {
	PID     int            `json:"pid"`
	Threads map[int]Parked `json:"threads"`
	// Intercepted, in the answer, says that the Resident intercepts the calls of the process (SECCOMP_RET_TRACE). So it must
	// not run without a tracer. The loan ends here if it has filters of its own, or cannot be parked for another reason.
	Intercepted bool `json:"intercepted,omitempty"`
	Filtered    bool `json:"filtered,omitempty"`
	Unparkable  bool `json:"unparkable,omitempty"`
}

// borrowed is the borrower's side of a Loan.
type borrowed struct {
	Loan
	stream *os.File
	depth  int         // index of the Resident's namespace in Status.NSPid
	stop   uint64      // signals that may stop the parked threads
	naps   map[int]nap // from before the Resident stopped the threads
}

// residentSocket returns the number of the socket of thread tid, if that runs a Resident.
func residentSocket(tid int) (int, bool) {
	name, err := procfs.Read(tid, "comm")
	number, ok := strings.CutPrefix(strings.TrimSpace(string(name)), ResidentName)
	fd, nerr := strconv.Atoi(number)
	return fd, err == nil && ok && nerr == nil
}

// GroupStopped reports whether a process was stopped as by SIGSTOP. Under a Resident, /proc shows that like its
// other stops, so such a process is watched for a second. A frozen process is not stopped.
func GroupStopped(pid int) bool {
	for i, sleeps := 0, int64(0); i < 100; i++ {
		s, err := procfs.ReadStatus(pid)
		if err != nil || s.State != 't' || tracingResident(pid) == 0 {
			return err == nil && s.State == 'T'
		}
		if i == 0 {
			sleeps = s.Sleeps
		} else if s.Sleeps > sleeps+2 { // a group stop may follow those of a call and of its signal
			return false
		}
		time.Sleep(10 * time.Millisecond)
	}
	return true
}

// tracingResident returns the thread of the Resident that traces tid, or 0.
func tracingResident(tid int) int {
	if st, err := procfs.ReadStatus(tid); err == nil && st.TracerPid != 0 {
		if _, ok := residentSocket(st.TracerPid); ok {
			return st.TracerPid
		}
	}
	return 0
}

// residentOf returns the thread of the Resident that traces pid, or else of the nearest in an init above it, or 0.
func residentOf(pid int) int {
	if resident := tracingResident(pid); resident != 0 {
		return resident
	}
	for st, err := procfs.ReadStatus(pid); err == nil; st, err = procfs.ReadStatus(st.PPid) {
		if st.Inner() != 1 {
			continue
		}
		tids, _ := procfs.Tasks(st.Tgid) //nolint:errcheck // it ends, and so does the process
		for _, tid := range tids {
			if _, ok := residentSocket(tid); ok {
				return tid
			}
		}
	}
	return 0
}

// awaitParentTold waits until a Resident has passed the end of process pid on to the parent, which
// gets SIGCHLD only then. A checkpoint in between would have the zombie without the signal.
func awaitParentTold(pid int) {
	for end := time.Now().Add(waitLimit); tracingResident(pid) != 0 && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}

// borrow asks the Resident on thread resident for the process. Call endLoan even after an error.
//
// Expected errors: kernel.ErrTimeout if a thread does not stop; kernel.ErrGone.
func (f *Frozen) borrow(resident int, deadline time.Time) error {
	init, ierr := procfs.ReadStatus(resident)
	st, serr := procfs.ReadStatus(f.PID)
	tids, terr := procfs.Tasks(f.PID)
	if err := errors.Join(ierr, serr, terr); errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
		return kernel.ErrGone
	} else if err != nil {
		return err
	}
	if len(init.NSPid) == 0 || len(st.NSTgid) < len(init.NSPid) {
		return kernel.ErrGone
	}
	allowed := time.Until(deadline)
	stream, err := dialResident(init.Tgid, resident, allowed)
	if err != nil {
		return fmt.Errorf("reach the tracer in init: %w", err)
	}
	b := &borrowed{stream: stream, depth: len(init.NSPid) - 1, naps: map[int]nap{}}
	f.loan = b
	for _, tid := range tids {
		b.naps[tid] = f.napOf(tid)
		progress.Made()
	}
	if err = b.send(Loan{PID: st.NSTgid[b.depth]}); err == nil {
		err = awaitAnswer(stream, f.PID, tids, allowed)
	}
	if err == nil {
		err = json.NewDecoder(stream).Decode(&b.Loan)
	}
	switch {
	case err == nil && b.Filtered:
		f.endLoan(waitLimit)
		return errOwnFilter
	case err == nil && b.Unparkable:
		f.endLoan(waitLimit)
		return Unsupported("no call can be injected: the program is 32-bit code, may not be read, or takes its own system calls")
	case err == nil:
		if f.intercepted = f.intercepted || b.Intercepted; b.PID == 0 {
			f.endLoan(0)
		}
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = kernel.ErrTimeout
	case errors.Is(err, io.EOF), errors.Is(err, unix.EPIPE), errors.Is(err, unix.ECONNRESET):
		err = kernel.ErrGone // init has ended, and the process ends with it
	}
	return fmt.Errorf("take over from the tracer in init: %w", err)
}

func (b *borrowed) send(l Loan) error {
	if err := b.stream.SetDeadline(time.Now().Add(waitLimit)); err != nil {
		return err
	}
	return json.NewEncoder(b.stream).Encode(l)
}

// unpark restores the state of th if th.Regs show it parked.
func (f *Frozen) unpark(th *Thread) error {
	if !isParked(&th.Regs) {
		return nil
	}
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return err
	}
	p, ok := Parked{}, false
	if f.loan != nil && f.loan.depth < len(st.NSPid) {
		p, ok = f.loan.Threads[st.NSPid[f.loan.depth]]
	}
	if !ok {
		return fmt.Errorf("thread %d is on its way to another tracer: %w", th.TID, kernel.ErrTimeout)
	}
	if err := p.restore(f.sys, th.TID); err != nil {
		return err
	}
	was := th.Regs
	th.Regs, th.parked = p.Regs, &was
	if th.nap = f.loan.naps[th.TID]; th.nap != (nap{}) {
		th.nap.sleeps += st.Sleeps - p.Sleeps // the handover's, not the program's
	}
	if p.Call != 0 {
		f.t.waiting[th.TID] = waiting{regs: callKey(p.Regs), nr: p.Call, end: p.End}
	}
	return nil
}

// parkAll makes release park the threads, if a Resident wants them. A thread for which that fails
// resumes directly, and the Resident attaches to it a moment later. If its calls would fail
// meanwhile, the process is killed instead.
func (f *Frozen) parkAll() error {
	err := parkThreads(f)
	if err == nil || !f.intercepted {
		return nil
	}
	return errors.Join(errorf(f.PID, "ended, as the tracer in init cannot take it back: %w", err), f.signal("kill", unix.SIGKILL))
}

func parkThreads(f *Frozen) (failed error) {
	if f.loan == nil && (f.newHandlers || f.intercepted) {
		resident := residentOf(f.PID)
		if resident == 0 {
			return kernel.ErrGone
		}
		if err := f.borrow(resident, time.Now().Add(waitLimit)); err != nil {
			return err
		}
	}
	if f.loan == nil || f.loan.PID == 0 {
		return nil
	}
	back := Loan{PID: f.loan.PID, Threads: map[int]Parked{}}
	var ready []*Thread
	for _, th := range f.Threads {
		if !th.known {
			if th.parked != nil { // the Resident still has its state
				th.Regs, th.SigMask, th.dirty = *th.parked, ^uint64(0), true
			}
			continue
		}
		if th.running {
			if failed = cmp.Or(failed, f.settle(th)); th.running {
				continue
			}
		}
		failed = cmp.Or(failed, twice(func() error {
			st, err := f.readyForCall(th)
			if err == nil && f.loan.depth < len(st.NSPid) {
				back.Threads[st.NSPid[f.loan.depth]] = Parked{Regs: th.Regs, Mask: th.SigMask, Thawed: true}
				ready = append(ready, th)
			}
			return err
		}))
	}
	if err := f.loan.send(back); err != nil {
		return err
	}
	f.loan.stop = 1 << (unix.SIGSTOP - 1)
	if f.LeaveStopped {
		f.loan.stop |= 1 << (f.stopSignal() - 1)
	}
	for _, th := range ready {
		f.noteWait(th)
		th.Regs, th.SigMask, th.dirty = f.parkedRegs(th), ^f.loan.stop, true
	}
	return failed
}

// endLoan returns the process, and waits up to limit until the Resident has it. Errors do not
// matter: closing the stream has the same effect.
func (f *Frozen) endLoan(limit time.Duration) {
	if f.loan == nil {
		return
	}
	stream, deadline := f.loan.stream, time.Now().Add(limit)
	// A pending stop must begin first: while one thread reports it to a tracer, the others would run.
	for ; time.Now().Before(deadline); time.Sleep(100 * time.Microsecond) {
		if st, err := procfs.ReadStatus(f.PID); err != nil || st.ShdPnd&f.loan.stop == 0 || st.State != 'R' && st.State != 'S' && st.State != 'D' {
			break
		}
	}
	f.loan = nil
	if raw, err := stream.SyscallConn(); err == nil && stream.SetDeadline(deadline) == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_WR) })
		_, _ = io.Copy(io.Discard, stream)
	}
	_ = stream.Close()
}
