package sigtrace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Calls are those that a filter announces by SECCOMP_RET_TRACE, for kernels without a listener. Its methods are those of
// kernel.Announcer. A caller waits in a ptrace stop, which only SIGKILL ends. Safe for concurrent use.
//
// Without a tracer such calls fail with ENOSYS. So every process is traced all the time, and no debugger can attach.
type Calls struct {
	t       *Tracer
	returns func(pid int) // see Intercept
	// queue is a pipe for the ids of new calls. It wakes a thread faster than a channel does.
	queue [2]int

	mu      sync.Mutex
	waiting map[uint64]*stoppedCall // by id

	// These belong to the tracer's thread.
	own      map[int]ownFilters // by thread
	byThread map[int]*stoppedCall
	last     uint64
}

// stoppedCall is a thread at the entry of an announced call.
type stoppedCall struct {
	id     uint64
	tid    int
	filter int
	regs   kernel.Regs

	// These belong to the tracer's thread.
	other    *otherCall
	deferred bool // a stop was passed over, and is to be reported again
}

// otherCall is the state of a thread that makes a call of Make, and then enters its own again.
type otherCall struct {
	mask     uint64 // the thread's own
	returned bool
	result   int64
	done     chan<- error
	seen     func(result int) // set if it is the thread's own call: see Observe
	idle     unix.Errno       // not 0 for a call of replace, which has its own mask and is not entered again
}

// Intercept starts a tracer that is attached to all processes, and returns the calls at which they stop. Those that a
// borrower injects are not among them, so returns is called for each process that comes back from a loan, before it runs.
//
// Precondition: as for Start.
func Intercept(returns func(pid int), editor Editor) (*Tracer, *Calls, error) {
	c := &Calls{returns: returns, waiting: map[uint64]*stoppedCall{}, byThread: map[int]*stoppedCall{}}
	if err := unix.Pipe2(c.queue[:], unix.O_CLOEXEC); err != nil {
		return nil, nil, fmt.Errorf("tracer: pipe: %w", err)
	}
	if err := unix.SetNonblock(c.queue[1], true); err != nil {
		return nil, nil, fmt.Errorf("tracer: pipe: %w", err)
	}
	t, err := start(func(uint64, [6]uint64) bool { return false }, editor, c)
	return t, c, err
}

// Attach traces a new process, which is stopped.
//
// Expected errors: EPERM.
func (c *Calls) Attach(pid int) error {
	if c.t.Trace(pid); !kernel.Traces(pid) {
		return fmt.Errorf("trace it, which on this kernel takes a program file that you may read: %w", unix.EPERM)
	}
	return nil
}

// Filters records that the process of thread tid is about to install a seccomp filter. No borrower could count or
// suspend that, so the process and its later children are not lent any more.
func (c *Calls) Filters(tid int, program []unix.SockFilter) {
	vm := compileFilter(program)
	c.t.await(func(done func()) {
		tids, _ := procfs.Tasks(tid) //nolint:errcheck // it has ended
		for _, tid := range tids {
			c.t.threads.Filtered[tid] = true
			c.own[tid] = append(slices.Clip(c.own[tid]), vm)
		}
		done()
	})
}

// takes handles a stop of a thread, and returns false if it is an ordinary one.
func (c *Calls) takes(tid int, ws unix.WaitStatus) bool {
	event, filtered := int(ws)>>16, c.t.threads.Filtered
	if s := c.byThread[tid]; s != nil && s.other != nil {
		c.stepOther(s, ws)
		return true
	}
	if filtered[tid] && (event == unix.PTRACE_EVENT_FORK || event == unix.PTRACE_EVENT_VFORK || event == unix.PTRACE_EVENT_CLONE) {
		if child, err := c.t.sys.EventMsg(tid); err == nil && unix.Kill(int(child), 0) == nil { //nolint:gosec // a pid
			filtered[int(child)], c.own[int(child)] = true, slices.Concat(c.own[tid], c.own[int(child)]) //nolint:gosec // likewise
		}
	}
	if event != kernel.EventSeccomp {
		return false
	}
	regs, err := c.t.sys.GetRegs(tid)
	filter, failed := c.t.sys.EventMsg(tid)
	if err != nil || failed != nil {
		return true // killed
	}
	c.last++
	s := &stoppedCall{id: c.last, tid: tid, filter: int(filter), regs: regs} //nolint:gosec // 16 bits
	c.byThread[tid] = s
	c.mu.Lock()
	c.waiting[s.id] = s
	c.mu.Unlock()
	c.enqueue(binary.NativeEndian.AppendUint64(nil, s.id))
	return true
}

// enqueue never waits: if thousands of calls do, a goroutine takes over.
func (c *Calls) enqueue(id []byte) {
	if _, err := unix.Write(c.queue[1], id); err != nil {
		go func() {
			_, _ = c.t.sys.Poll(c.queue[1], unix.POLLOUT, -1) // it is tried again
			c.enqueue(id)
		}()
	}
}

// drop forgets the call of a thread that has been answered or killed.
func (c *Calls) drop(tid int) {
	s := c.byThread[tid]
	if s == nil {
		return
	}
	delete(c.byThread, tid)
	c.mu.Lock()
	delete(c.waiting, s.id)
	c.mu.Unlock()
	if s.other != nil {
		s.other.done <- kernel.ErrGone
	}
}

func (c *Calls) find(id uint64) *stoppedCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waiting[id]
}

// Next waits for a call. Every one has to be answered, by GoOn or Answer.
//
// Expected errors: kernel.ErrGone if the caller has been killed first.
func (c *Calls) Next(a *kernel.Announced) error {
	var id [8]byte
	if _, err := unix.Read(c.queue[0], id[:]); err != nil && !errors.Is(err, unix.EINTR) {
		return fmt.Errorf("receive a call: %w", err)
	}
	s := c.find(binary.NativeEndian.Uint64(id[:]))
	if s == nil {
		return kernel.ErrGone
	}
	//nolint:gosec // as the kernel has them
	*a = kernel.Announced{ID: s.id, TID: uint32(s.tid), NR: int32(arch.Call(&s.regs)), PC: arch.PC(&s.regs), Args: arch.Args(&s.regs)}
	return nil
}

// IsQueued reports whether Next would not wait.
func (c *Calls) IsQueued() bool { return ready(c.queue[0], unix.POLLIN) }

// Filter returns SECCOMP_RET_DATA of the newest filter that has announced a waiting call.
func (c *Calls) Filter(id uint64) int {
	if s := c.find(id); s != nil {
		return s.filter
	}
	return 0
}

// Waits reports whether the thread is still stopped in the call. It is so for a moment after the answer.
func (c *Calls) Waits(id uint64) bool { return c.find(id) != nil }

// Interruptible returns false: an answer always arrives.
func (*Calls) Interruptible() bool { return false }

// GoOn lets the thread make the call.
func (c *Calls) GoOn(id uint64) error {
	c.release(id, nil)
	return nil
}

// Answer completes a call without making it, with the result val or an errno.
func (c *Calls) Answer(id uint64, val int64, errno unix.Errno) error {
	if errno != 0 {
		val = -int64(errno) //nolint:gosec // below 4096
	}
	c.release(id, func(regs *kernel.Regs) {
		arch.SetCall(regs, arch.NoCall)
		arch.SetResult(regs, uint64(val)) //nolint:gosec // two's complement
	})
	return nil
}

// release resumes a caller, after change unless that is nil.
func (c *Calls) release(id uint64, change func(*kernel.Regs)) {
	t := c.t
	t.post(func() {
		s := c.find(id)
		if s == nil {
			return
		}
		if regs := s.regs; change != nil {
			change(&regs)
			_ = t.sys.SetRegs(s.tid, &regs)
		}
		if s.deferred {
			_ = t.sys.Interrupt(s.tid)
		}
		t.resume(s.tid, 0)
		c.drop(s.tid)
	})
}

// Make has the caller of a waiting call make another one first, with all signals blocked, and returns its result.
// That call is not announced. A checkpoint that is about to begin ends it if it blocks.
//
// Expected errors: the errno of the call, with EINTR in that case; kernel.ErrGone; errors.ErrUnsupported if the caller has
// a filter of its own that forbids the call.
func (c *Calls) Make(id, nr uint64, args ...uint64) (int, error) {
	done := make(chan error, 1)
	other := &otherCall{done: done}
	c.t.post(func() {
		if err := c.beginOther(c.find(id), other, nr, args); err != nil {
			done <- err
		}
	})
	if err := <-done; err != nil {
		return -1, err
	}
	switch errno := ptrace.Errno(other.result); {
	case errno >= ptrace.Interrupted:
		return -1, unix.EINTR
	case errno != 0:
		return -1, errno
	}
	return int(other.result), nil
}

func (c *Calls) beginOther(s *stoppedCall, other *otherCall, nr uint64, args []uint64) (err error) {
	sys := c.t.sys
	if s == nil {
		return kernel.ErrGone
	}
	regs := s.regs
	arch.SetCall(&regs, nr)
	for i, arg := range args {
		arch.SetArg(&regs, i, arg)
	}
	if !c.own[s.tid].allow(&regs) {
		return errors.ErrUnsupported
	}
	if other.mask, err = sys.GetSigMask(s.tid); err != nil || other.idle == 0 && sys.SetSigMask(s.tid, ^uint64(0)) != nil {
		return kernel.ErrGone
	}
	s.other = other
	_ = errors.Join(sys.SetRegs(s.tid, &regs), sys.ContToCall(s.tid))
	return nil
}

// stepOther handles a stop during Make.
func (c *Calls) stepOther(s *stoppedCall, ws unix.WaitStatus) {
	sys, other, sig := c.t.sys, s.other, unix.Signal(0)
	switch event := int(ws) >> 16; {
	case ws.StopSignal() == ptrace.CallStop && other.seen != nil:
		c.endObserved(s)
		return
	case ws.StopSignal() == ptrace.CallStop && other.idle != 0:
		c.endReplaced(s)
		return
	case ws.StopSignal() == ptrace.CallStop:
		now, err := sys.GetRegs(s.tid)
		other.returned, other.result = err == nil, int64(arch.Result(&now)) //nolint:gosec // two's complement
		again := s.regs
		arch.SetPC(&again, arch.PC(&again)-arch.SyscallLen)
		arch.SetNextCall(&again, arch.Call(&again))
		arch.SetCall(&again, arch.NoCall)
		_ = sys.SetRegs(s.tid, &again)
	case event == kernel.EventSeccomp && other.returned:
		_ = sys.SetSigMask(s.tid, other.mask)
		s.other = nil
		other.done <- nil
		return
	case event != 0: // a group stop, or another tracer's request
		s.deferred = true
	default:
		sig = ws.StopSignal() // SIGSTOP, which cannot be blocked
	}
	_ = sys.Cont(s.tid, sig)
}

// Stack stores data for Make below the stack pointer of a caller, where the frame of a signal handler would be, and returns
// its address.
func (c *Calls) Stack(id uint64, data []byte) (uint64, error) {
	const redZone, alignment = 128, 16
	s := c.find(id)
	if s == nil {
		return 0, kernel.ErrGone
	}
	at := (arch.SP(&s.regs) - redZone - uint64(len(data))) &^ (alignment - 1)
	return at, c.t.growStack(s.tid, at, data)
}
