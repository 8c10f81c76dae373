package ptrace

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// lookEvery is how often a long wait for a stop looks for progress.
const lookEvery = 100 * time.Millisecond

// awaitStop is WaitStop with a deadline that follows progress: the time that is left now starts again whenever
// this process gets work done, or the thread is busy with a long system call or waits for a processor. interrupted
// says that the thread was told to stop. If it then sleeps where a signal would wake it, it waits for no work of ours,
// and is told again.
//
// Expected errors: those of WaitStop. ErrTimeout comes with the state of the thread.
func awaitStop(sys *kernel.Sys, pid, tid int, deadline time.Time, interrupted bool) (unix.WaitStatus, error) {
	allowed := time.Until(deadline)
	ws, err := sys.WaitStop(tid, time.Now().Add(min(allowed, lookEvery)))
	if !errors.Is(err, kernel.ErrTimeout) {
		return ws, err
	}
	defer progress.Await(func() string { return progress.Thread(pid, tid) })()
	count, inKernel := progress.Count(), kernelWork(tid, longestCall(pid))
	for left := allowed - lookEvery; left > 0; { // counted in slices, so a suspension of the job takes nothing
		st, err := procfs.ReadThreadStat(tid)
		asleep := err == nil && st.State == 'S' && interrupted
		if asleep {
			_ = sys.Interrupt(tid) // the wait reports its end
		} else if err == nil && st.State == 'Z' {
			reapEnded(pid) // the kernel reports the end of a main thread last
		}
		if ws, err = sys.WaitStop(tid, time.Now().Add(min(left, lookEvery))); !errors.Is(err, kernel.ErrTimeout) {
			return ws, err
		}
		if inKernel() {
			progress.Made()
		}
		left -= lookEvery
		if now := progress.Count(); now != count && !asleep {
			count, left = now, allowed
		}
	}
	return 0, fmt.Errorf("waiting for %s: %w", progress.Thread(pid, tid), kernel.ErrTimeout)
}

// longestPark is the time that a Resident gets for each thread of a loan. Its progress does not show here.
const longestPark = 10 * time.Millisecond

// awaitAnswer waits until a Resident has written to a stream, with the patience of awaitStop for the threads that it has
// to stop, after longestPark for each. It leaves time to read.
//
// Expected errors: kernel.ErrTimeout.
func awaitAnswer(stream *os.File, pid int, tids []int, allowed time.Duration) error {
	raw, err := stream.SyscallConn()
	if err != nil {
		return err
	}
	var inKernel []func() bool
	parking := time.Duration(len(tids)) * longestPark
	for left, count := allowed, progress.Count(); left > 0; {
		var ready int16
		if err := raw.Control(func(fd uintptr) {
			ready, _ = kernel.Polling().Poll(int(fd), unix.POLLIN, int(min(left, lookEvery).Milliseconds()))
		}); err != nil { //nolint:gosec // a descriptor
			return err
		}
		if ready != 0 {
			return stream.SetDeadline(time.Now().Add(waitLimit))
		}
		if parking -= lookEvery; parking >= 0 {
			progress.Made()
			continue
		}
		for _, tid := range tids[len(inKernel):] {
			inKernel = append(inKernel, kernelWork(tid, longestCall(pid)))
		}
		for _, busy := range inKernel {
			if busy() {
				progress.Made()
			}
		}
		left -= lookEvery
		if now := progress.Count(); now != count {
			count, left = now, allowed
		}
	}
	return kernel.ErrTimeout
}

// longestCall is how long a thread may be runnable without stopping, before it is taken to spin in the kernel. A
// call such as fork(2) goes through all memory, at 10 to 30 times the rate that is allowed here.
func longestCall(pid int) time.Duration {
	st, err := procfs.ReadStatus(pid)
	if err != nil {
		return 0 // it has ended, which the wait reports
	}
	return time.Minute + time.Duration((st.RSSAnon+st.RSSShared)>>30)*time.Second
}

// kernelWork returns a function, to be called every lookEvery, that reports whether a thread is runnable, and has
// executed no code of its own since the last call. It does so for the time most.
func kernelWork(tid int, most time.Duration) func() bool {
	last, _ := procfs.ReadThreadStat(tid) //nolint:errcheck // it has ended, which the wait reports
	return func() bool {
		if most -= lookEvery; most < 0 {
			return false
		}
		before := last
		last, _ = procfs.ReadThreadStat(tid) //nolint:errcheck // as above
		return before != nil && last != nil && last.State == 'R' && last.UserTicks == before.UserTicks
	}
}
