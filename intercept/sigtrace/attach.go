package sigtrace

import (
	"maps"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

const options = unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_TRACEFORK | unix.PTRACE_O_TRACEVFORK |
	unix.PTRACE_O_TRACEEXEC | unix.PTRACE_O_TRACESYSGOOD

// process is a process on its way to or from the tracer.
type process struct {
	pid     int
	parked  map[int]ptrace.Parked
	awaited map[int]bool // threads that were asked to stop

	lent     bool
	granted  func(ptrace.Loan) // set until the borrower may have the threads
	returned func()            // set until no thread is parked after a loan

	yielding map[int]func() // threads that a debugger wants, and what to call when they are free
	absent   time.Time      // until then the debugger has time to attach

	seized time.Time // when the tracer last attached to a thread
}

// leaves reports whether the tracer is to detach from a thread. p may be nil.
func (p *process) leaves(tid int) bool { return p != nil && (p.lent || p.yielding[tid] != nil) }

// Trace attaches to the process of thread tid. Threads that have another tracer follow when they
// are free.
func (t *Tracer) Trace(tid int) {
	st, err := procfs.ReadStatus(tid)
	if err != nil || st.TracerPid == t.tid {
		return
	}
	t.await(func(done func()) {
		t.advance(t.move(st.Tgid))
		done()
	})
}

// move returns the entry of a process in t.moving, which it makes if need be.
func (t *Tracer) move(pid int) *process {
	if t.moving[pid] == nil {
		t.moving[pid] = &process{pid: pid, parked: map[int]ptrace.Parked{}, awaited: map[int]bool{}, yielding: map[int]func(){}}
	}
	for _, h := range t.holds {
		h.detach = h.detach && h.pid != pid
	}
	return t.moving[pid]
}

// movingOf returns the entry of a thread's process in t.moving, or nil.
func (t *Tracer) movingOf(tid int) *process {
	if p := t.moving[tid]; p != nil || len(t.moving) == 0 {
		return p
	}
	st, err := procfs.ReadStatus(tid)
	if err != nil {
		return nil
	}
	return t.moving[st.Tgid]
}

// threadsOf returns the live threads of a process: those that t traces, and the others.
func (t *Tracer) threadsOf(pid int) (ours, others []int) {
	tids, _ := procfs.Tasks(pid) //nolint:errcheck // it has ended
	for _, tid := range tids {
		switch st, err := procfs.ReadStatus(tid); {
		case err != nil || st.State == 'Z' || st.State == 'X' || st.Tgid != pid:
		case st.TracerPid == t.tid:
			ours = append(ours, tid)
		default:
			others = append(others, tid)
		}
	}
	return ours, others
}

// interrupt asks a thread to stop.
func (t *Tracer) interrupt(p *process, tid int) {
	if t.sys.Interrupt(tid) == nil {
		p.awaited[tid] = true
	}
}

// reported notes that a thread has stopped or ended.
func (t *Tracer) reported(p *process, tid int) {
	if delete(p.awaited, tid); len(p.awaited) == 0 && t.moving[p.pid] == p {
		t.advance(p)
	}
}

// advance compares the threads of p with where they should be, and takes the next step.
func (t *Tracer) advance(p *process) {
	if p.lent && p.granted == nil {
		return
	}
	ours, others := t.threadsOf(p.pid)
	maps.DeleteFunc(p.awaited, func(tid int, _ bool) bool { return !slices.Contains(ours, tid) })
	maps.DeleteFunc(p.parked, func(tid int, _ ptrace.Parked) bool { return !alive(p.pid, tid) })
	for tid := range p.yielding {
		if !slices.Contains(ours, tid) {
			p.yielded(tid)
		}
	}
	for _, tid := range ours {
		if p.leaves(tid) {
			t.interrupt(p, tid)
		}
	}
	if p.lent {
		if len(ours) == 0 {
			p.granted(ptrace.Loan{PID: p.pid, Threads: maps.Clone(p.parked)})
			p.granted = nil
		}
		return
	}
	for t.seize(p, others) {
		_, others = t.threadsOf(p.pid)
	}
	if len(p.parked) == 0 && p.returned != nil {
		p.returned()
		p.returned = nil
	}
	// A clone(2) that was under way when its thread was seized makes an untraced thread: look once more.
	if len(others)+len(p.parked)+len(p.yielding) == 0 && (time.Since(p.seized) >= retry || !alive(p.pid, p.pid)) {
		delete(t.moving, p.pid)
	}
}

// alive reports whether a thread exists and has not ended.
func alive(pid, tid int) bool {
	if st, err := procfs.ReadStatus(tid); err == nil {
		return st.State != 'Z' && st.State != 'X'
	}
	return unix.Tgkill(pid, tid, 0) != unix.ESRCH
}

// seize attaches to those of the threads that are free, and reports whether there were any.
func (t *Tracer) seize(p *process, tids []int) (some bool) {
	with := options
	if t.calls != nil {
		// When init is killed, its threads end before its namespace does. A waiting call would be made unrecorded.
		with |= unix.PTRACE_O_TRACESECCOMP | unix.PTRACE_O_EXITKILL
	}
	for _, tid := range tids {
		_, parked := p.parked[tid]
		if !parked && time.Now().Before(p.absent) || t.sys.Seize(tid, with) != nil {
			continue
		}
		some, p.seized = true, time.Now()
		if parked {
			t.interrupt(p, tid)
		}
	}
	return some
}

// letGo detaches from a stopped thread for another tracer.
func (t *Tracer) letGo(p *process, tid int, ws unix.WaitStatus) {
	if p.lent {
		if t.threads.ShowMask(p.pid, tid) {
			return
		}
		state, err := t.threads.Park(p.pid, tid)
		if err == nil {
			p.parked[tid] = state
			t.detach(tid)
			return
		}
		if t.calls != nil {
			if _, killed := t.sys.GetRegs(tid); killed == nil {
				t.refuse(p)
				t.stopped(tid, ws)
			}
			return
		}
	}
	if !t.hideStop(tid) {
		t.detach(tid)
		p.yielded(tid)
	}
}

// executed drops a process that runs a new program, unless somebody is waiting for it.
func (t *Tracer) executed(p *process) {
	if !p.lent && p.returned == nil && len(p.yielding) == 0 {
		delete(t.moving, p.pid)
	}
}
