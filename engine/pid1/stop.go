package pid1

import (
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// orderLimit is how long init may take to stop parents before their children. Then it stops all at once.
const orderLimit = 40 * time.Millisecond

// Stop describes how init found the processes when it began to stop them. Ids are those of its namespace.
type Stop struct {
	Serial  uint64 // changes with every SIGSTOP that init sends
	Stopped []int  // were in a group stop already, and have not run since
	Frozen  []int  // were held by a tracer from outside, which alone knows whether they were
}

// stopper stops all processes in such a way that the stop can be ended without their noticing.
type stopper struct {
	groupStopped func(pid int) bool // knows that of the processes that a thread of init traces

	serial  uint64
	active  bool          // from the first stop until end
	stopped map[int]int64 // as Stop.Stopped, with their context switches
	frozen  []int
}

// stop stops every process but init.
func (s *stopper) stop() error {
	if s.serial++; !s.active {
		s.active, s.stopped, s.frozen = true, map[int]int64{}, nil
		s.stopParentsFirst()
	}
	return signalAll(unix.SIGSTOP)
}

// stopParentsFirst keeps processes from handling the SIGCHLD of their children's stop, or reading it by wait(2).
func (s *stopper) stopParentsFirst() {
	var late atomic.Bool
	limit := time.AfterFunc(orderLimit, func() {
		late.Store(true)
		_ = signalAll(unix.SIGSTOP) // stop repeats it, and reports the error
	})
	defer limit.Stop()
	children := map[int][]int{}
	pids, _ := procfs.Numbered("/proc") // then all are stopped at once
	for _, pid := range pids {
		if st, err := procfs.ReadStat(pid); err == nil && st.State != 'Z' {
			children[st.PPid] = append(children[st.PPid], pid)
		}
	}
	for level := children[1]; len(level) > 0; {
		var next, parents []int
		for _, pid := range level {
			st := awaitStopSignal(pid, &late)
			if late.Load() { // that SIGSTOP may be ours
				return
			}
			if st != nil {
				s.note(pid, st)
			}
			if len(children[pid]) == 0 {
				_ = unix.Kill(pid, unix.SIGSTOP) // it may have ended
				continue
			}
			next, parents = append(next, children[pid]...), append(parents, pid)
			tids, _ := procfs.Tasks(pid) // likewise
			for _, tid := range tids {
				_ = unix.Tgkill(pid, tid, unix.SIGSTOP) // a thread takes its own signals before those of the process
			}
		}
		for _, pid := range parents {
			awaitStopSignal(pid, &late)
		}
		level = next
	}
}

// awaitStopSignal returns the status of a process once it has taken any pending SIGSTOP; nil if it has ended.
func awaitStopSignal(pid int, late *atomic.Bool) *procfs.Status {
	for ; ; time.Sleep(100 * time.Microsecond) {
		st, err := procfs.ReadStatus(pid)
		if err != nil {
			return nil
		}
		if !st.StopPending() || !slices.Contains([]byte("RSD"), st.State) || late.Load() {
			return st
		}
	}
}

func (s *stopper) note(pid int, st *procfs.Status) {
	switch {
	case st.State == 'T', st.State == 't' && s.groupStopped(pid):
		s.stopped[pid] = st.Sleeps
	case st.State == 't' && st.TracerPid == 0:
		s.frozen = append(s.frozen, pid)
	}
}

// describe leaves out processes that somebody has continued meanwhile, as a batch system does after a suspension.
func (s *stopper) describe() Stop {
	out := Stop{Serial: s.serial, Frozen: s.frozen}
	for pid, sleeps := range s.stopped {
		if st, err := procfs.ReadStatus(pid); err == nil && st.Sleeps == sleeps {
			out.Stopped = append(out.Stopped, pid)
		}
	}
	return out
}

// end forgets the stop, unless there has been another since serial: a SIGCONT may have undone that, so it is repeated.
func (s *stopper) end(serial uint64) (ended bool, err error) {
	if serial != s.serial {
		return false, s.stop()
	}
	s.active, s.stopped, s.frozen = false, nil, nil
	return true, nil
}

// signal sends a signal to every process but init.
func (s *stopper) signal(sig unix.Signal) error {
	switch sig {
	case unix.SIGSTOP:
		return s.stop()
	case unix.SIGCONT:
		_, _ = s.end(s.serial) // cannot fail
	}
	return signalAll(sig)
}
