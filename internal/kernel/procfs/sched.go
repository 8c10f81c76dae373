package procfs

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// ParseSyscall parses /proc/PID/syscall: the number of the call that a thread
// sleeps in, its arguments, the stack pointer and the program counter. A thread that runs has
// none.
func ParseSyscall(text string) (nr uint64, args [6]uint64, pc uint64, ok bool) {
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

// Sched is a part of /proc/PID/sched.
type Sched struct {
	Ran    time.Duration // when the thread last ran, by the scheduler's clock of its processor
	Sleeps int64         // how often it has gone to sleep
}

// ReadSched reads /proc/PID/sched, which not every kernel has.
func ReadSched(tid int) (Sched, error) { return parsed(tid, "sched", parseSched) }

// parseSched parses lines "name : value"; times are in ms with six decimals.
//
// Expected errors: one that says what is missing.
func parseSched(text []byte) (n Sched, err error) {
	n.Ran, n.Sleeps = -1, -1
	for line := range bytes.Lines(text) {
		key, value, _ := strings.Cut(string(line), ":")
		value = strings.TrimSpace(value)
		switch strings.TrimSpace(key) {
		case "se.exec_start":
			n.Ran, err = time.ParseDuration(value + "ms")
		case "nr_voluntary_switches":
			n.Sleeps, err = strconv.ParseInt(value, 10, 64)
		}
		if err != nil {
			return Sched{}, fmt.Errorf("line %q: %w", line, err)
		}
	}
	if n.Ran < 0 || n.Sleeps < 0 {
		return Sched{}, fmt.Errorf("says not when it ran")
	}
	return n, nil
}

// Schedstat is the content of /proc/PID/schedstat. Source: Documentation/scheduler/sched-stats.rst.
type Schedstat struct {
	Ran    time.Duration
	Waited time.Duration // runnable, but without a processor
	Turns  int64         // how often it ran
}

// ReadSchedstat returns the totals of one thread; for a process, of its main thread.
func ReadSchedstat(tid int) (Schedstat, error) {
	return parsed(tid, "schedstat", func(text []byte) (s Schedstat, err error) {
		_, err = fmt.Sscan(string(text), &s.Ran, &s.Waited, &s.Turns)
		return s, err
	})
}
