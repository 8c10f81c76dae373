package ptrace

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Results of interrupted system calls that user code never sees; the kernel turns them into a
// restart or EINTR on the way out. linux/errno.h.
const (
	restartSys    = 512
	restartNoIntr = 513
	restartNoHand = 514
	restartBlock  = 516
)

// Normalise returns r as an image has it. A system call that the stop
// interrupted, and that the kernel would restart, is made again wherever a tracer
// loads the registers, unless the handler of a pending signal comes first.
// [Frozen.Left] says how long it may still wait. A transfer that is half done keeps its call, too.
func Normalise(r kernel.Regs) kernel.Regs {
	if !arch.InCall(&r) || shapeOf(&r) != noTransfer {
		return r
	}
	switch -int64(arch.Result(&r)) {
	case restartSys, restartNoIntr, restartNoHand, restartBlock:
		if arch.Call(&r) == unix.SYS_RESTART_SYSCALL {
			// Somebody else stopped and continued the program in this call, and only
			// this kernel knows which call it is: it ends as if by a signal.
			arch.SetResult(&r, errnoResult(unix.EINTR))
			break
		}
		if -int64(arch.Result(&r)) == restartBlock { // the restart block stays with this kernel
			r = interrupted(r)
		}
		return r
	}
	arch.SetCall(&r, arch.NoCall) // the call is over: nothing is to be restarted
	return r
}

func errnoResult(e unix.Errno) uint64 { return -uint64(e) }

// again moves r back to its system call.
func again(r kernel.Regs) kernel.Regs {
	arch.SetPC(&r, arch.PC(&r)-arch.SyscallLen)
	arch.SetNextCall(&r, arch.Call(&r))
	arch.SetCall(&r, arch.NoCall)
	return r
}

// interrupted is the reverse of again: the kernel repeats the system call when the thread resumes,
// and returns EINTR if a signal handler runs first.
func interrupted(r kernel.Regs) kernel.Regs {
	if !arch.InCall(&r) {
		arch.SetPC(&r, arch.PC(&r)+arch.SyscallLen)
		arch.SetCall(&r, arch.NextCall(&r))
	}
	arch.SetResult(&r, errnoResult(restartNoHand))
	return r
}

// leaksEINTR reports whether system call nr fails with a plain EINTR, which the program would see,
// when a tracer stops it. Measured with blocking calls of Linux 6.18; the kernel restarts all
// others. The socket calls do so only when the socket has a timeout, the last three when they
// cannot update their timeout, fallocate on the tmpfs of older kernels, and reads and writes of files on
// Lustre or FUSE.
func leaksEINTR(nr uint64) bool {
	switch nr {
	case arch.SysEpollWait, unix.SYS_EPOLL_PWAIT, unix.SYS_EPOLL_PWAIT2,
		unix.SYS_IO_URING_ENTER, unix.SYS_IO_GETEVENTS, unix.SYS_IO_PGETEVENTS,
		unix.SYS_SEMOP, unix.SYS_SEMTIMEDOP,
		unix.SYS_RT_SIGTIMEDWAIT, unix.SYS_FALLOCATE,
		unix.SYS_RECVFROM, unix.SYS_RECVMSG, unix.SYS_RECVMMSG, unix.SYS_READ, unix.SYS_READV,
		unix.SYS_SENDTO, unix.SYS_SENDMSG, unix.SYS_SENDMMSG, unix.SYS_SENDFILE, unix.SYS_WRITE, unix.SYS_WRITEV,
		unix.SYS_PREAD64, unix.SYS_PREADV, unix.SYS_PREADV2, unix.SYS_PWRITE64, unix.SYS_PWRITEV, unix.SYS_PWRITEV2,
		unix.SYS_ACCEPT, unix.SYS_ACCEPT4, unix.SYS_CONNECT,
		arch.SysSelect, unix.SYS_PSELECT6, unix.SYS_PPOLL:
		return true
	}
	return false
}

// waiting is a call that the kernel resumes by itself after a stop. From then on it appears as
// restart_syscall(2) from outside.
type waiting struct {
	regs kernel.Regs // of the thread, without the call's number and result
	nr   uint64
	end  time.Duration
}

func callKey(r kernel.Regs) kernel.Regs {
	arch.SetResult(&r, 0)
	arch.SetCall(&r, 0)
	return r
}

// readWait finds out what th waits for, and until when. A call that returned EINTR is repeated unless
// a handler runs first. The kernel decides that: a pending signal may be ignored, or go to another thread.
func (f *Frozen) readWait(th *Thread) error {
	r := th.Regs
	if !arch.Native(&r) {
		return nil
	}
	fr, err := f.readDetour(&r)
	if err != nil {
		return err
	}
	if at := detourOffset(arch.PC(&r)); fr != nil && (at == detourCall || at == detourSocket) {
		fr.leave(&r)
		th.Regs, th.end, th.dirty = interrupted(r), time.Duration(fr.End), true
		return nil
	}
	code := -int64(arch.Result(&r))
	ours := code == restartBlock || code == int64(unix.EINTR) && leaksEINTR(arch.Call(&r)) ||
		code == restartNoHand && fr != nil // from the previous stop: it has not resumed yet
	if !arch.InCall(&r) || !ours {
		return nil
	}
	st, err := procfs.ReadStatus(th.TID)
	if err != nil {
		return err
	}
	if fr != nil {
		fr.leave(&r)
		th.end, th.dirty = time.Duration(fr.End), true
	} else if arch.Call(&r) == unix.SYS_RESTART_SYSCALL {
		if w, ok := f.t.waiting[th.TID]; ok && w.regs == callKey(r) {
			arch.SetCall(&r, w.nr)
			th.end = w.end
		}
	} else {
		th.end = f.endOf(th, &r, st.Sleeps)
	}
	if code != restartBlock || !arch.InCall(&r) {
		r, th.dirty = interrupted(r), true
	}
	th.Regs = r
	return nil
}

// endOf returns when the call that th was stopped in times out, or 0 if it waits for ever.
func (f *Frozen) endOf(th *Thread, r *kernel.Regs, sleeps int64) time.Duration {
	args := arch.Args(r)
	l, ok := limitOf(arch.Call(r), args)
	if !ok {
		return 0
	}
	if l.asksThread() {
		th.since = f.began(th, sleeps)
		return 0
	}
	span, ok := f.span(l, args)
	if !ok {
		return 0
	}
	return f.began(th, sleeps) + span
}

// noteWait records what th waits for, if the kernel resumes the call by itself.
func (f *Frozen) noteWait(th *Thread) {
	if r := &th.Regs; arch.InCall(r) && -int64(arch.Result(r)) == restartBlock && arch.Call(r) != unix.SYS_RESTART_SYSCALL {
		f.t.waiting[th.TID] = waiting{regs: callKey(*r), nr: arch.Call(r), end: th.end}
	}
}

// Left returns how long the call that th was stopped in may still wait, at
// least 1 ns; 0 when it has no such limit.
func (f *Frozen) Left(th *Thread) time.Duration {
	if th.end == 0 {
		return 0
	}
	return max(1, th.end-monotonic())
}

// SetLeft makes the system call that th begins with when it is thawed wait for
// no longer than d, whatever its arguments say; 0 leaves it alone. Call it
// after SetRegs.
func (f *Frozen) SetLeft(th *Thread, d time.Duration) { th.end, th.left = 0, d }
