package ptrace

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// nap describes a waiting thread as it was just before the stop. The zero value means that nothing
// is known.
type nap struct {
	ran    time.Duration // when it last ran, by the scheduler's clock of cpu
	cpu    int
	sleeps int64 // how often it had gone to sleep
}

// napOf looks at thread tid, which still runs or sleeps. Only one that waits in a
// call with a limit is looked at closely, which takes 50 us instead of 7.
func (f *Frozen) napOf(tid int) nap {
	b, err := procfs.Read(tid, "syscall")
	if err != nil {
		return nap{}
	}
	nr, args, at, ok := procfs.ParseSyscall(string(b))
	if !ok || isDetour(at) {
		return nap{} // it runs, or its detour knows when the call is over
	}
	l, ok := limitOf(nr, args)
	if !ok {
		return nap{}
	}
	if _, ok := f.span(l, args); !ok && !l.asksThread() {
		return nap{}
	}
	st, err := procfs.ReadThreadStat(tid)
	if err != nil {
		return nap{}
	}
	n, err := procfs.ReadSched(tid)
	if err != nil {
		return nap{} // this kernel does not report it
	}
	return nap{ran: n.Ran, cpu: st.CPU, sleeps: n.Sleeps}
}

// began returns the latest time, by CLOCK_MONOTONIC, at which the call that th was stopped in can
// have begun: when th last ran before the stop. sleeps is the sleep count of th after the stop. If
// the count rose by more than the stop itself explains, th has run since napOf looked, and the
// call may have begun just now.
func (f *Frozen) began(th *Thread, sleeps int64) time.Duration {
	now := monotonic()
	if th.nap == (nap{}) || sleeps != th.nap.sleeps+1 {
		return now
	}
	lag, ok := f.lag(th.nap.cpu)
	if !ok {
		return now
	}
	at := th.nap.ran + lag
	return min(now, at+(now-at)/1000) // the clocks drift by 500 ppm at most (adjtimex(2))
}

// lag returns how far the scheduler's clock of a processor is behind CLOCK_MONOTONIC: the time
// that interrupts and other guests took, which only grows. That clock can only be read by running
// on the processor.
func (f *Frozen) lag(cpu int) (time.Duration, bool) {
	if lag, ok := f.lags[cpu]; ok {
		return lag, true
	}
	var before, there unix.CPUSet
	there.Set(cpu)
	if err := unix.SchedGetaffinity(0, &before); err != nil {
		return 0, false
	}
	if err := unix.SchedSetaffinity(0, &there); err != nil {
		return 0, false // not one of ours
	}
	own, err := procfs.ReadSched(procfs.ThreadSelf)
	lag := monotonic() - own.Ran
	if serr := unix.SchedSetaffinity(0, &before); serr != nil || err != nil {
		return 0, false
	}
	if f.lags == nil {
		f.lags = map[int]time.Duration{}
	}
	f.lags[cpu] = lag
	return lag, true
}

// monotonic reads CLOCK_MONOTONIC, by which the kernel measures timeouts.
func monotonic() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts) // it always exists
	return time.Duration(ts.Nano())
}
