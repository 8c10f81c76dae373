// Package times shows a restored job the CPU times and start times of package tasktime.
package times

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/kernel/tasktime"
)

const proc tasktime.Proc = "/proc"

// Handler answers the calls that report times. The zero value intercepts nothing.
type Handler struct {
	table atomic.Pointer[tasktime.Table]

	mu        sync.Mutex
	processes map[int]int // by thread, as last seen
	recent    map[asker]*recentUsage
}

// Show has the calls answered by a table, once the filters have the new Rules. nil withdraws a table for which they could
// not get them.
func (h *Handler) Show(t tasktime.Table) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.processes, h.recent = map[int]int{}, map[asker]*recentUsage{}
	if t == nil {
		h.table.Store(nil)
	} else {
		h.table.Store(&t)
	}
}

// Rules implements intercept.Handler.
func (h *Handler) Rules() []intercept.Rule {
	if h.table.Load() == nil {
		return nil
	}
	const negative, notRead = 1 << 31, unix.O_ACCMODE | unix.O_DIRECTORY | unix.O_PATH
	on, first, last := intercept.On, intercept.AtLeast(0, firstStatFD), intercept.AtMost(0, lastStatFD)
	return append(intercept.Frequent(on(unix.SYS_READ, first, last), on(unix.SYS_PREAD64, first, last)),
		on(unix.SYS_CLOCK_GETTIME, intercept.AtLeast(0, unix.CLOCK_PROCESS_CPUTIME_ID), intercept.AtMost(0, unix.CLOCK_THREAD_CPUTIME_ID)),
		on(unix.SYS_CLOCK_GETTIME, intercept.Has(0, negative)),
		on(unix.SYS_TIMES), on(unix.SYS_GETRUSAGE),
		on(unix.SYS_WAIT4, intercept.IsNot(3, 0)), on(unix.SYS_WAITID, intercept.IsNot(4, 0)),
		on(unix.SYS_OPENAT, intercept.Lacks(2, notRead)), on(arch.SysOpen, intercept.Lacks(1, notRead)))
}

// request is a call while a table is in force.
type request struct {
	*intercept.Call
	h     *Handler
	table tasktime.Table
}

// Handle implements intercept.Handler.
func (h *Handler) Handle(c *intercept.Call) bool {
	table := h.table.Load()
	if table == nil {
		return false
	}
	switch r := (request{c, h, *table}); c.NR {
	case unix.SYS_CLOCK_GETTIME:
		return r.answerClock()
	case unix.SYS_TIMES:
		return r.answerTimes()
	case unix.SYS_GETRUSAGE:
		return r.answerUsage()
	case unix.SYS_WAIT4, unix.SYS_WAITID:
		return r.answerWait()
	case unix.SYS_OPENAT:
		return r.openStat(c.Int(0), 1, c.Int(2))
	case arch.SysOpen:
		return r.openStat(unix.AT_FDCWD, 0, c.Int(1))
	case unix.SYS_READ, unix.SYS_PREAD64:
		return r.renewStat()
	}
	return false
}

// mostRemembered bounds the maps of a Handler.
const mostRemembered = 4096

// findProcess returns the process of a thread, or 0.
func (h *Handler) findProcess(tid int) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if pid := h.processes[tid]; pid != 0 && unix.Tgkill(pid, tid, 0) == nil {
		return pid
	}
	st, err := procfs.ReadStatus(tid)
	if err != nil {
		return 0
	}
	if len(h.processes) >= mostRemembered {
		clear(h.processes)
	}
	h.processes[tid] = st.Tgid
	return st.Tgid
}

// reply ends a call with a result, and a structure at an address.
func (r request) reply(result int, at uint64, value any) bool {
	if r.Commit() {
		raw, _ := binary.Append(nil, binary.NativeEndian, value) // its size is fixed
		r.Finish(result, r.Write(at, raw))
	}
	return true
}

// The lowest bits of the id of a CPU clock. Source: include/linux/posix-timers_types.h.
const (
	clockUser     = 1 // CPUCLOCK_VIRT
	clockExact    = 2 // CPUCLOCK_SCHED
	clockKinds    = 3 // the mask; as a value, a clock that is a descriptor
	clockOfThread = 4
)

// readClock returns the real time of a CPU clock of a process or thread.
func readClock(id, kind int) (time.Duration, error) {
	if kind&clockOfThread != 0 { // only its own process can name that clock
		return procfs.ReadRunTime(id)
	}
	var now unix.Timespec
	err := unix.ClockGettime(int32(^id<<3|kind), &now)
	return time.Duration(now.Nano()), err
}

// answerClock is for clock_gettime(2).
func (r request) answerClock() bool {
	id, kind := ^(r.Int(0) >> 3), r.Int(0)&7
	switch clock := r.Int(0); {
	case clock == unix.CLOCK_PROCESS_CPUTIME_ID:
		id, kind = 0, clockExact
	case clock == unix.CLOCK_THREAD_CPUTIME_ID:
		id, kind = 0, clockExact|clockOfThread
	case clock >= 0, kind&clockKinds == clockKinds:
		return false
	}
	ofThread, caller := kind&clockOfThread != 0, r.h.findProcess(r.Thread.ID)
	switch {
	case ofThread && id == 0:
		id = r.Thread.ID
	case ofThread && r.h.findProcess(id) != caller:
		return false
	case id == 0:
		id = caller
	}
	task, restored := r.table.Find(proc, id)
	if !restored {
		return false
	}
	before := task.Process
	if ofThread {
		before = task.Thread
	}
	if kind == clockUser {
		before.System = 0
	}
	now, err := readClock(id, kind)
	return err == nil && r.reply(0, r.Args[1], unix.NsecToTimespec(int64(now+duration(before.User+before.System))))
}

func duration(ticks uint64) time.Duration { return time.Duration(ticks) * tasktime.Tick }

// answerTimes is for times(2).
func (r request) answerTimes() bool {
	pid := r.h.findProcess(r.Thread.ID)
	task, restored := r.table.Find(proc, pid)
	if !restored || r.Args[0] == 0 {
		return false
	}
	st, err := procfs.ReadStat(pid)
	elapsed, failed := unix.Times(nil)
	if err != nil || failed != nil {
		return false
	}
	own := task.Process.Plus(tasktime.CPU{User: st.UserTicks, System: st.SystemTicks})
	children := r.table.SumChildren(proc, pid).Plus(tasktime.CPU{User: st.ChildUserTicks, System: st.ChildSystemTicks})
	return r.reply(int(elapsed), r.Args[0], [2]tasktime.CPU{own, children})
}
