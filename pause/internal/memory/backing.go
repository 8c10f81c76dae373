package memory

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/pause/internal/timing"
)

// The values of pause.Backing; any other means auto.
const (
	backingCopy = "copy"
	backingFork = "fork"
	backingDisk = "disk"
)

const (
	// stallGoal is how long copying may stall the ranks before a fork is
	// considered: a third of the 30 ms that a whole stall should take.
	stallGoal = 10 * time.Millisecond

	// stallMost is how long copying may stall the ranks even where it is cheaper than a fork in all, or
	// takes less memory.
	stallMost = 100 * time.Millisecond

	// tightRoom is the least room for a tight fork: what the program can write before copying begins.
	tightRoom = int64(doubling * graceOfPeers / time.Second)

	// afterShare and afterMost bound how much more the writes after a fork may
	// cost the program than a copy in the stall: one part in afterShare of the
	// time between two checkpoints, and no more than afterMost, which is less than
	// two percent of the usual 30 s.
	afterShare = 30
	afterMost  = 500 * time.Millisecond

	// faultCost is what the first write to a page after a fork costs: the fault
	// and the copy of 4 KB.
	faultCost = 4 * time.Microsecond

	// copyRateFirst and forkRateFirst are assumed until there are measurements, both in bytes a second:
	// the rate at which one process is copied while others are too, and the rate at which a fork covers
	// memory when it copies page tables.
	copyRateFirst = 4 << 30
	forkRateFirst = 30 << 30

	// rateBytes is the least size for which a measurement counts.
	rateBytes = 8 << 20
)

// outlook holds the inputs for the choice of a backing.
type outlook struct {
	changed  int64         // bytes that must be copied
	present  int64         // bytes of the process' own memory
	room     int64         // bytes that the budget still allows to this process
	copyRate float64       // bytes a second, as measured last
	forkRate float64       // bytes of present memory a second, as measured last
	after    time.Duration // what writes after the last fork cost the program
	since    time.Duration // since the checkpoint before; 0 for none
	reaper   bool          // an ancestor in the pod would reap its orphans
}

// choice is a backing and the reason for it, worded for the user.
type choice struct {
	fork   bool
	disk   bool // the fork is read by the image alone
	tight  bool // there is no room for the fork beside its copy: see copyTight
	reason string
}

// decide chooses the backing of one process. Copying is better when little changed, because it costs
// the program nothing afterwards. Beyond stallGoal it chooses a fork, which stalls only for the copy of
// the page tables, unless there is no memory for two versions of every page or writes after an earlier
// fork cost the program too much. Beyond stallMost neither counts.
func decide(mode string, o outlook) choice {
	seconds := func(bytes int64, rate float64) time.Duration {
		return time.Duration(float64(bytes) / rate * float64(time.Second))
	}
	stall, forking := seconds(o.changed, o.copyRate), seconds(o.present, o.forkRate)
	mb, msec := o.changed>>20, timing.MS(stall)
	switch {
	case mode == backingCopy:
		return choice{reason: "configured"}
	case o.reaper:
		return choice{reason: "the program reaps orphans, and would see a fork"}
	case o.room < o.present && mode != backingDisk && stall > max(stallMost, forking) && o.room >= tightRoom:
		return choice{fork: true, tight: true, reason: fmt.Sprintf("%d MB changed, to copy them would stall for %.1f ms; memory is short", mb, msec)}
	case o.room < o.present:
		return choice{reason: fmt.Sprintf("the memory budget has %d MB left, a fork may need %d", o.room>>20, o.present>>20)}
	case mode == backingFork, mode == backingDisk:
		return choice{fork: true, reason: "configured"}
	case stall <= stallGoal:
		return choice{reason: fmt.Sprintf("%d MB changed, copied in %.1f ms", mb, msec)}
	case forking >= stall:
		return choice{reason: fmt.Sprintf("%d MB changed, copied in %.1f ms; to fork %d MB takes as long", mb, msec, o.present>>20)}
	case o.since > 0 && stall <= stallMost && o.after-stall > min(o.since/afterShare, afterMost):
		return choice{reason: fmt.Sprintf("writes after a fork cost the program %.0f of the %.0f ms between checkpoints", timing.MS(o.after), timing.MS(o.since))}
	}
	return choice{fork: true, reason: fmt.Sprintf("%d MB changed, to copy them would stall for %.1f ms", mb, msec)}
}

// habits holds the measurements of a process from earlier checkpoints.
type habits struct {
	copyRate, forkRate float64 // 0 before the first measurement
	after              time.Duration
	last               time.Time // of the capture before; zero for none
}

// rate mixes a new measurement into an old rate; both in bytes a second.
func rate(old float64, bytes int64, took time.Duration) float64 {
	if bytes < rateBytes || took <= 0 {
		return old
	}
	now := float64(bytes) / took.Seconds()
	if old == 0 {
		return now
	}
	return (old + now) / 2
}

// outlook combines the figures of this checkpoint with the earlier measurements.
func (h *habits) outlook(changed, present, room int64, reaper bool) outlook {
	o := outlook{
		changed: changed, present: present, room: room, reaper: reaper,
		copyRate: cmp.Or(h.copyRate, copyRateFirst), forkRate: cmp.Or(h.forkRate, forkRateFirst), after: h.after,
	}
	if !h.last.IsZero() {
		o.since = time.Since(h.last)
	}
	return o
}

// summary describes in one line which backings the processes of a pod got.
func summary(procs []*Copy) string {
	var most *Copy
	n := map[string]int{}
	for _, c := range procs {
		n[c.choice.backing()]++
		if most == nil || cmp.Or(cmp.Compare(c.copied, most.copied), cmp.Compare(c.Bytes(), most.Bytes())) > 0 {
			most = c
		}
	}
	if most == nil {
		return ""
	}
	line := fmt.Sprintf("%s: %s", most.choice.backing(), most.choice.reason)
	if len(n) > 1 {
		line += fmt.Sprintf(" (%d copied, %d forked, %d to disk)", n[backingCopy], n[backingFork], n[backingDisk])
	}
	return line
}

func (c choice) backing() string {
	switch {
	case c.disk:
		return backingDisk
	case c.fork:
		return backingFork
	}
	return backingCopy
}

// errAdvice means that an unnoticed madvise(2) changed what a fork inherits of a mapping. The next
// checkpoint reads the flags again.
var errAdvice = errors.New("madvise(2) changed what a fork inherits")
