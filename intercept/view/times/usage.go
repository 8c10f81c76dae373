package times

import (
	"encoding/binary"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/tasktime"
)

// /proc lacks parts of struct rusage, such as the peak memory of children. So the caller makes its call, and the times
// in the result are corrected before it goes on. That takes several ptrace stops, which a program that times each of
// its functions cannot afford. It gets a recent result again, with the time that it has used since.
const (
	recentFor   = 100 * time.Millisecond
	mostAmended = 4 // calls of one asker in that time
)

// asker is a process or thread that asks for its own usage.
type asker struct {
	id, clock int
	born      uint64
}

// recentUsage is the last result that an asker got.
type recentUsage struct {
	usage   unix.Rusage
	clock   time.Duration // its CPU clock then
	since   time.Time
	amended int // since then

	userShare float64 // of its real time, then
}

// split divides a total time into user time and system time, so that neither is less than before.
func (u *recentUsage) split(total, user int64) (utime, stime unix.Timeval) {
	user = max(u.usage.Utime.Nano(), min(user, total-u.usage.Stime.Nano()))
	return unix.NsecToTimeval(user), unix.NsecToTimeval(max(u.usage.Stime.Nano(), total-user))
}

// addTimes corrects a struct rusage of the caller. The times are no less than the last ones.
func (r request) addTimes(at uint64, before tasktime.CPU, last *recentUsage) (usage unix.Rusage, err error) {
	raw := make([]byte, binary.Size(usage))
	if err := r.Read(at, raw); err != nil {
		return usage, err
	}
	_, _ = binary.Decode(raw, binary.NativeEndian, &usage) // the sizes agree
	user, system := usage.Utime.Nano()+int64(duration(before.User)), usage.Stime.Nano()+int64(duration(before.System))
	last.userShare = float64(user) / float64(max(user+system, 1))
	usage.Utime, usage.Stime = last.split(user+system, user)
	_, _ = binary.Encode(raw, binary.NativeEndian, &usage) // likewise
	return usage, r.Write(at, raw)
}

// amend lets the caller make its call. correct gets a copy of r that outlasts the handler, and the result, unless that is an error.
func (r request) amend(correct func(later request, result int)) bool {
	r.ContinueAndAmend(func(c *intercept.Call, result int) { correct(request{c, r.h, r.table}, result) })
	return true
}

// answerUsage is for getrusage(2).
func (r request) answerUsage() bool {
	who := asker{id: r.h.findProcess(r.Thread.ID), clock: clockExact}
	if r.Int(0) == unix.RUSAGE_THREAD {
		who = asker{id: r.Thread.ID, clock: clockExact | clockOfThread}
	}
	task, restored := r.table.Find(proc, who.id)
	if who.born = task.Born; !restored {
		return false
	}
	switch r.Int(0) {
	case unix.RUSAGE_SELF:
		return r.answerOwnUsage(who, task.Process)
	case unix.RUSAGE_THREAD:
		return r.answerOwnUsage(who, task.Thread)
	}
	before := r.table.SumChildren(proc, who.id)
	return r.amend(func(r request, _ int) { _, _ = r.addTimes(r.Args[1], before, &recentUsage{}) }) // else it has been killed
}

func (r request) answerOwnUsage(who asker, before tasktime.CPU) bool {
	if usage, ok := r.h.repeatUsage(who); ok {
		return r.reply(0, r.Args[1], usage)
	}
	return r.amend(func(r request, _ int) {
		r.h.mu.Lock()
		defer r.h.mu.Unlock()
		last := r.h.recent[who] // there are no more askers than restored tasks
		if last == nil {
			last = &recentUsage{}
			r.h.recent[who] = last
		}
		if time.Since(last.since) > recentFor {
			last.since, last.amended = time.Now(), 0
		}
		usage, err := r.addTimes(r.Args[1], before, last)
		if clock, failed := readClock(who.id, who.clock); err == nil && failed == nil {
			last.usage, last.clock, last.amended = usage, clock, last.amended+1
		}
	})
}

// repeatUsage returns the last result of an asker that asks often, brought up to its CPU clock.
func (h *Handler) repeatUsage(who asker) (unix.Rusage, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.recent[who]
	if last == nil || last.amended < mostAmended || time.Since(last.since) > recentFor {
		return unix.Rusage{}, false
	}
	clock, err := readClock(who.id, who.clock)
	if err != nil {
		return unix.Rusage{}, false
	}
	used := (clock - last.clock).Truncate(time.Microsecond)
	total := last.usage.Utime.Nano() + last.usage.Stime.Nano() + int64(used)
	last.usage.Utime, last.usage.Stime = last.split(total, time.Duration(float64(total)*last.userShare).Truncate(time.Microsecond).Nanoseconds())
	last.clock += used
	return last.usage, true
}

// answerWait is for wait4(2) and waitid(2), which report the usage of a child together with that of its children.
func (r request) answerWait() bool {
	pid, children := r.h.findProcess(r.Thread.ID), map[int]bool{}
	for id, task := range r.table {
		if task.Parent == pid {
			if _, lives := r.table.Find(proc, id); lives {
				children[id] = true
			}
		}
	}
	return len(children) > 0 && r.amend(func(r request, child int) {
		at := r.Args[3]
		if r.NR == unix.SYS_WAITID {
			const siPID = 16 // its offset in siginfo_t
			var raw [4]byte
			_ = r.Read(r.Args[2]+siPID, raw[:]) // without it the child is unknown
			at, child = r.Args[4], int(binary.NativeEndian.Uint32(raw[:]))
		}
		if children[child] {
			_, _ = r.addTimes(at, r.table[child].Process.Plus(r.table.SumChildren(proc, child)), &recentUsage{}) // else it has been killed
		}
	})
}
