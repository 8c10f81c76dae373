package ptrace

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Layout of the stub: code, a page that is never touched, call records, data of the caller. It is mapped
// lazily by the kernel, so unused parts cost nothing. It starts small, as it counts against RLIMIT_AS and,
// after mlockall(2), against RLIMIT_MEMLOCK.
const (
	stubSize      = 1 << 20       // at first
	stubReach     = 1 << 30       // the addresses that are kept free for growStub
	stubSpare     = 1 << 10       // offset of the data of fetch, which may run between the steps of a batch
	stubUntouched = arch.PageSize // offset of the page of AskLock
	stubCalls     = 2 * arch.PageSize
	stubData      = stubCalls + maxRecords*recordSize
	recordSize    = 64 // number, six arguments, result: 8 bytes each
	maxRecords    = 4096
	sigTrapBit    = 1 << (uint(unix.SIGTRAP) - 1)
)

// Avoid keeps the stub out of ranges, where something will be mapped before
// the process is thawed.
//
// Expected errors: as for Batch.Run.
func (f *Frozen) Avoid(ctx context.Context, ranges []kernel.Range) error {
	f.avoid = append(f.avoid, ranges...)
	stub := kernel.Range{Start: f.stub, End: f.stub + stubReach}
	if f.stub == 0 || !slices.ContainsFunc(ranges, func(r kernel.Range) bool { return r.Start < stub.End && stub.Start < r.End }) {
		return nil
	}
	return f.t.Do(func() error { return f.dropStub(ctx) })
}

// Prepare maps the stub ahead of the first batch.
//
// Expected errors: as for Batch.Run.
func (f *Frozen) Prepare(ctx context.Context) error {
	return f.t.Do(func() error { return f.ensureStub(ctx, f.Leader()) })
}

// ensureStub maps the stub and writes its code.
func (f *Frozen) ensureStub(ctx context.Context, th *Thread) error {
	if f.stub != 0 {
		return nil
	}
	if f.resident {
		return errorf(f.PID, "inject: the process is running: %w", ErrUnsupported)
	}
	st, err := procfs.ReadStatus(f.PID)
	if err != nil {
		return err
	}
	if err := trapPending(st); err != nil {
		return errorf(f.PID, "inject: %w", err)
	}
	if own, err := ownFilters(f, st); err != nil {
		return errorf(f.PID, "inject: %w", err)
	} else if own {
		if err := f.SuspendFilters(); err != nil {
			return err
		}
	}
	f.filters = &[2]int{st.Seccomp, st.Filters}
	for _, t := range f.Threads {
		on, err := f.sys.DispatchesCalls(t.TID)
		if err != nil {
			return err
		}
		if on {
			return errorf(f.PID, "inject: the program takes its own system calls (PR_SET_SYSCALL_USER_DISPATCH): %w", ErrUnsupported)
		}
	}
	maps, err := KnownMaps(f)
	if err != nil {
		return err
	}
	if err := f.findGadget(maps); err != nil {
		return err
	}
	addr, err := hole(maps, f.avoid, stubReach)
	if err != nil {
		return errorf(f.PID, "inject: %w", err)
	}
	ret, err := f.step(ctx, th, unix.SYS_MMAP, addr, stubSize,
		unix.PROT_READ|unix.PROT_WRITE|unix.PROT_EXEC,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_FIXED_NOREPLACE|unix.MAP_NORESERVE, ^uint64(0), 0)
	if err != nil {
		return errors.Join(err, f.dropHalfMade(ctx, addr))
	}
	switch errno := Errno(ret); errno {
	case 0:
	case unix.EACCES:
		return errorf(f.PID, "inject: the program may not have memory that is writable and executable (PR_SET_MDWE, or SELinux): %w", ErrUnsupported)
	default:
		return &kernel.Error{Op: "inject mmap", PID: f.PID, Errno: errno}
	}
	f.stub, f.maps = uint64(ret), maps // they leave out the stub
	code := make([]byte, forkEntry, forkEntry+16)
	copy(code, append(loopCode(), stopCode()...))
	if err := f.WriteMem(f.stub, append(code, forkCode()...)); err != nil {
		return errors.Join(err, f.dropStub(ctx))
	}
	return nil
}

// growStub makes room for n bytes in the data area. What lay beyond stubSize is lost.
func growStub(ctx context.Context, f *Frozen, th *Thread, n int) error {
	if stubData+n <= stubSize {
		return nil
	}
	ret, err := f.step(ctx, th, unix.SYS_MMAP, f.stub+stubSize, uint64(stubData+n-stubSize), unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_FIXED|unix.MAP_NORESERVE, ^uint64(0), 0)
	if errno := Errno(ret); err == nil && errno != 0 {
		err = &kernel.Error{Op: "inject mmap", PID: f.PID, Errno: errno}
	}
	return err
}

// trapPending refuses a thread that blocks SIGTRAP while one is pending: injected calls end with
// that signal, and would consume the pending one.
func trapPending(st *procfs.Status) error {
	if (st.SigPnd|st.ShdPnd)&sigTrapBit != 0 {
		return fmt.Errorf("a SIGTRAP is pending: %w", ErrUnsupported)
	}
	return nil
}

// dropHalfMade unmaps the stub after a failure that leaves open whether it was
// mapped at addr, which was a hole before.
func (f *Frozen) dropHalfMade(ctx context.Context, addr uint64) error {
	maps, err := procfs.Maps(f.PID)
	if err != nil {
		return nil //nolint:nilerr // it is gone, or the failure at hand says it
	}
	for _, m := range maps {
		if m.Start <= addr && addr < m.End {
			f.stub = addr
			return f.dropStub(ctx)
		}
	}
	return nil
}

// dropStub unmaps the stub. A failure leaves an unused mapping.
func (f *Frozen) dropStub(ctx context.Context) error {
	if f.stub == 0 || len(f.Threads) == 0 {
		return nil
	}
	var ret int64
	err := twice(func() (err error) {
		ret, err = f.step(ctx, f.Threads[0], unix.SYS_MUNMAP, f.stub, stubReach)
		return err
	})
	if errors.Is(err, kernel.ErrGone) {
		return nil // the mapping went with the process
	}
	if errno := Errno(ret); err == nil && errno != 0 {
		err = &kernel.Error{Op: "inject munmap", PID: f.PID, Errno: errno}
	}
	if err == nil {
		f.stub = 0
	}
	return err
}

// hole returns the middle of the largest gap between the mappings and the
// ranges to avoid: far from everything that grows.
func hole(maps []procfs.Map, avoid []kernel.Range, size uint64) (uint64, error) {
	used := make([]kernel.Range, 0, len(maps)+len(avoid))
	for _, m := range maps {
		used = append(used, m.Range)
	}
	used = append(used, avoid...)
	slices.SortFunc(used, func(a, b kernel.Range) int { return cmp.Compare(a.Start, b.Start) })
	const low, high = 1 << 20, arch.AddressLimit - 1<<21
	var best kernel.Range
	at := uint64(low)
	for _, r := range append(used, kernel.Range{Start: high, End: high}) {
		if end := min(r.Start, high); end > at && end-at > best.Len() {
			best = kernel.Range{Start: at, End: end}
		}
		at = max(at, r.End)
	}
	if best.Len() < 4*size {
		return 0, fmt.Errorf("no hole of %d bytes in the address space", size)
	}
	return (best.Start + best.Len()/2) &^ (1<<21 - 1), nil
}

// findGadget looks for a `syscall` instruction, in the vdso first.
func (f *Frozen) findGadget(maps []procfs.Map) error {
	if f.gadget != 0 {
		return nil
	}
	var unread error
	for _, vdso := range []bool{true, false} {
		for _, m := range maps {
			if (m.Path == "[vdso]") != vdso || m.Prot&unix.PROT_EXEC == 0 || m.Path == "[vsyscall]" {
				continue
			}
			buf := make([]byte, min(m.Len(), 4<<20))
			if err := f.ReadMem(m.Start, buf); err != nil {
				unread = err
				continue // a part may be unreadable: try the next mapping
			}
			if i := bytes.Index(buf, []byte(arch.SyscallInsn)); i >= 0 {
				f.gadget = m.Start + uint64(i)
				return nil
			}
		}
	}
	return errorf(f.PID, "inject: no syscall instruction found: %w", errors.Join(ErrUnsupported, unread))
}

// step carries out one system call by stepping over the gadget.
func (f *Frozen) step(ctx context.Context, th *Thread, nr uint64, args ...uint64) (ret int64, err error) {
	if err := f.sys.Check("inject "+syscallName(nr), f.PID); err != nil {
		return 0, err
	}
	if err := f.abortRseq(th); err != nil {
		return 0, err
	}
	r := callRegs(th, f.gadget)
	arch.SetNextCall(&r, nr, args...)
	defer func() { err = errors.Join(err, f.settle(th)) }()
	if err := f.load(th, &r); err != nil {
		return 0, err
	}
	return f.stepOver(th, deadlineOf(ctx))
}

// maxStops bounds the stops of other kinds (SIGSTOP, a group stop, a trap that
// was pending) that may come before the one that a single step leads to.
const maxStops = 100

// stepOver steps th over the gadget and returns the result of the call.
func (f *Frozen) stepOver(th *Thread, deadline time.Time) (int64, error) {
	ignored := f.ignoresTrap()
	for range maxStops {
		ws, err := f.runToStop(th, deadline, func(int) error { return f.advance(th, ignored) })
		if err != nil {
			return 0, err
		}
		if ws.StopSignal() == CallStop || int(ws)>>16 == kernel.EventSeccomp {
			continue
		}
		now, err := f.sys.GetRegs(th.TID)
		if err != nil {
			return 0, err
		}
		switch arch.PC(&now) {
		case f.gadget: // another stop came first
			if sig := ws.StopSignal(); int(ws)>>16 == 0 && sig != unix.SIGTRAP && sig != unix.SIGSTOP {
				return 0, errorf(f.PID, "inject: thread %d: signal %v at %#x", th.TID, sig, arch.PC(&now))
			}
		case f.gadget + arch.SyscallLen:
			return int64(arch.Result(&now)), nil
		default:
			return 0, errorf(f.PID, "inject: thread %d went astray to %#x", th.TID, arch.PC(&now))
		}
	}
	return 0, errorf(f.PID, "inject: thread %d does not leave %#x: %w", th.TID, f.gadget, kernel.ErrTimeout)
}

// load gives th registers of ours and blocks its signals. On an error the caller must call settle.
func (f *Frozen) load(th *Thread, r *kernel.Regs) error {
	th.foreign, f.maps = true, nil
	if err := f.sys.SetSigMask(th.TID, ^uint64(sigTrapBit)); err != nil {
		return err
	}
	return f.sys.SetRegs(th.TID, r)
}

// wait waits for a stop of th, which runs injected code, at which no SIGTRAP is left pending.
//
// SIGCONT, a group stop and Interrupt each cause an EventStop, which the kernel reports before any
// signal, even if the code has finished and raised its SIGTRAP. That signal would kill the program
// after the thaw, so th is resumed to take it, which executes no instruction. Source: get_signal in
// kernel/signal.c.
func (f *Frozen) wait(th *Thread, deadline time.Time) (unix.WaitStatus, error) {
	for range maxStops {
		ws, err := f.nextStop(th, deadline)
		if err != nil || int(ws)>>16 != kernel.EventStop || !aboutToTrap(th) {
			return ws, err
		}
		if err := twice(func() error { return f.sys.Cont(th.TID, 0) }); err != nil {
			return ws, err
		}
		th.running = true
	}
	return 0, kernel.ErrTimeout
}

// nextStop waits for th's next stop. Events are returned; a SIGSTOP that came in
// between is noted, to be sent again when th is released.
func (f *Frozen) nextStop(th *Thread, deadline time.Time) (unix.WaitStatus, error) {
	ws, err := awaitStop(f.sys, f.PID, th.TID, deadline, false)
	if err != nil {
		if errors.Is(err, kernel.ErrGone) {
			th.running = false
		}
		return ws, err
	}
	event := int(ws) >> 16
	entry := ws.StopSignal() == CallStop
	th.running, th.atSignal = false, event == 0 && !entry
	th.inCall = entry || event == kernel.EventSeccomp || event == unix.PTRACE_EVENT_FORK || event == unix.PTRACE_EVENT_VFORK || event == unix.PTRACE_EVENT_CLONE
	if th.atSignal && ws.StopSignal() == unix.SIGSTOP {
		th.sigstop = true
	}
	return ws, nil
}

// runToStop sets th running by a ptrace request, and waits for its next stop.
func (f *Frozen) runToStop(th *Thread, deadline time.Time, request func(tid int) error) (unix.WaitStatus, error) {
	err := request(th.TID)
	if th.running = err == nil; err != nil {
		return 0, err
	}
	return f.wait(th, deadline)
}

// halt stops a thread that an injection left running, for the undo path.
func (f *Frozen) halt(th *Thread) error {
	deadline := time.Now().Add(waitLimit)
	if _, err := f.wait(th, time.Now().Add(50*time.Millisecond)); err == nil || errors.Is(err, kernel.ErrGone) {
		return err
	}
	if err := twice(func() error { return f.sys.Interrupt(th.TID) }); err != nil {
		return err
	}
	return twice(func() error {
		_, err := f.wait(th, deadline)
		return err
	})
}

// leaveCall moves a thread that stopped inside a system call past that call, for the undo
// path: if the registers were restored earlier, the call's result would overwrite rax.
func (f *Frozen) leaveCall(th *Thread) error {
	deadline := time.Now().Add(waitLimit)
	for range maxStops {
		th.running = true
		if err := twice(func() error { return f.advance(th, f.ignoresTrap()) }); err != nil {
			th.running = false
			return err
		}
		err := twice(func() error {
			_, err := f.wait(th, deadline)
			return err
		})
		if err != nil || !th.inCall {
			return err
		}
	}
	return kernel.ErrTimeout
}

// abortRseq moves a thread out of a restartable sequence before it runs code
// of ours, to where the kernel itself would send it when it is preempted.
func (f *Frozen) abortRseq(th *Thread) error {
	if th.foreign || th.rseqDone {
		return nil
	}
	rs, err := f.sys.GetRseq(th.TID)
	if err != nil || rs.Addr == 0 {
		th.rseqDone = err == nil
		return err
	}
	abort, err := f.RseqAbort(rs.Addr, arch.PC(&th.Regs))
	if err != nil {
		return err
	}
	if abort != 0 {
		arch.SetPC(&th.Regs, abort)
		th.dirty = true
	}
	th.rseqDone = true
	return nil
}

// RseqAbort returns the abort address of the restartable sequence that rip is
// in, per the struct rseq at addr, or 0. Source: rseq(2), struct rseq_cs.
func (f *Frozen) RseqAbort(addr, rip uint64) (uint64, error) {
	var ptr [8]byte
	if err := f.ReadMem(addr+8, ptr[:]); err != nil {
		return 0, err
	}
	cs := le64(ptr[:])
	if cs == 0 {
		return 0, nil
	}
	var b [32]byte // version, flags, start_ip, post_commit_offset, abort_ip
	if err := f.ReadMem(cs, b[:]); err != nil {
		return 0, err
	}
	start, offset, abort := le64(b[8:]), le64(b[16:]), le64(b[24:])
	if rip-start < offset {
		return abort, nil
	}
	return 0, nil
}
