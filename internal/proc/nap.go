package proc

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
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
	b, err := readProc(tid, "syscall")
	if err != nil {
		return nap{}
	}
	nr, args, at, ok := parseSyscall(string(b))
	if !ok || isDetour(at) {
		return nap{} // it runs, or its detour knows when the call is over
	}
	l, ok := limitOf(nr, args)
	if !ok {
		return nap{}
	}
	if _, ok := f.span(l, args); !ok {
		return nap{}
	}
	st, err := ReadThreadStat(tid)
	if err != nil {
		return nap{}
	}
	n, err := readSched(strconv.Itoa(tid))
	if err != nil {
		return nap{} // this kernel does not report it
	}
	n.cpu = st.CPU
	return n
}

// parseSyscall parses /proc/PID/syscall: the number of the call that a thread
// sleeps in, its arguments, the stack pointer and rip. A thread that runs has
// none.
func parseSyscall(text string) (nr uint64, args [6]uint64, rip uint64, ok bool) {
	f := strings.Fields(text)
	if len(f) != 9 {
		return 0, args, 0, false
	}
	var w [9]uint64
	for i, s := range f {
		var err error
		if w[i], err = strconv.ParseUint(s, 0, 64); err != nil {
			return 0, args, 0, false
		}
	}
	return w[0], [6]uint64(w[1:7]), w[8], true
}

// readSched reads /proc/WHO/sched as far as a nap needs it.
func readSched(who string) (nap, error) {
	b, err := readWhole("/proc/" + who + "/sched")
	if err != nil {
		return nap{}, err
	}
	return parseSched(b)
}

// parseSched parses lines "name : value"; times are in ms with six decimals.
//
// Expected errors: one that says what is missing.
func parseSched(text []byte) (n nap, err error) {
	n.ran, n.sleeps = -1, -1
	for line := range bytes.Lines(text) {
		key, value, _ := strings.Cut(string(line), ":")
		value = strings.TrimSpace(value)
		switch strings.TrimSpace(key) {
		case "se.exec_start":
			n.ran, err = time.ParseDuration(value + "ms")
		case "nr_voluntary_switches":
			n.sleeps, err = strconv.ParseInt(value, 10, 64)
		}
		if err != nil {
			return nap{}, fmt.Errorf("sched: line %q: %w", line, err)
		}
	}
	if n.ran < 0 || n.sleeps < 0 {
		return nap{}, fmt.Errorf("sched: says not when it ran")
	}
	return n, nil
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
	own, err := readSched("thread-self")
	lag := monotonic() - own.ran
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
