package intercept

import (
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// A file that has become large under an ordinary descriptor would be copied in every stall, so its number gets
// watched. A handler may also gain rules. Either takes a new filter, which can have a listener only once the old one is
// closed. Then every process needs one, and all are frozen meanwhile: Plan, Swap, the engine's injection, Take.
//
// No filter can be removed, and the kernel limits their total length. So filters watch more as that budget shrinks,
// until no further one can be needed: see nextGeneration.

const (
	mostRuns = 8 // of consecutive numbers, in one filter
	// mostAdded bounds the instructions of all added filters. The kernel takes 32768, after a translation that
	// may double them.
	mostAdded = 10000
	// mostPrivate is the part of mostAdded for filters whose numbers differ between processes.
	mostPrivate = mostAdded / 4
)

// allWatchedNote tells the user that mostAdded is used up.
const allWatchedNote = "large files have had so many descriptor numbers that the node now intercepts the writes to all descriptors above 2: " +
	"files are still rolled back, but small writes, also to sockets, are slower until the job's next run"

// process outlasts its pid.
type process struct {
	pid   int
	start uint64
}

// filters is a generation of filters.
type filters struct {
	of     map[process]numbers
	common numbers // every descendant of init watches these, also an orphan
	union  numbers // no process watches others
	base   []Rule  // of the handlers
	rules  []Rule  // of union
	added  int     // instructions of this and earlier generations
}

// refilter is what the layer knows of the processes' filters.
type refilter struct {
	now     atomic.Pointer[filters]
	planned atomic.Pointer[filters]
	told    atomic.Bool // allWatchedNote
}

// takeNotes returns allWatchedNote once, when it has become true.
func (r *refilter) takeNotes() []string {
	if now := r.now.Load(); now != nil && slices.Equal(now.union, allNumbers()) && !r.told.Swap(true) {
		return []string{allWatchedNote}
	}
	return nil
}

// dropCommon precedes the start of a process by init, whose filter has no added numbers. On the starter's thread.
func (r *refilter) dropCommon() {
	if now := r.now.Load(); now != nil {
		next := *now
		next.common = nil
		r.now.Store(&next)
	}
}

// numbersOf returns numbers that a process watches for sure. It has those of its ancestors: a younger process
// inherits them, and plan adds them for the others.
func (f *filters) numbersOf(pid int) (all numbers) {
	for pid > 1 && len(f.of) > 0 {
		st, err := procfs.ReadStat(pid)
		if err != nil {
			break
		}
		all, pid = all.with(f.of[process{pid, st.StartTicks}]), st.PPid
	}
	if pid == 1 {
		return all.with(f.common)
	}
	return all
}

// findNeeds returns the numbers that the next filter of each process has to watch. They include all that its present
// filters may watch: a call that only those announce would fail with ENOSYS, as their listeners are closed.
func (f *filters) findNeeds(all []process, wanted []Descriptor) map[process]numbers {
	byPID := map[int][]run{}
	for _, d := range wanted {
		byPID[d.PID] = append(byPID[d.PID], run{d.FD, d.FD})
	}
	own, needs := &filters{of: map[process]numbers{}}, map[process]numbers{}
	for _, p := range all {
		present, known := f.of[p]
		if !known { // the parent from which it has its filters may have ended
			present = f.union
		}
		own.of[p] = present.with(byPID[p.pid])
	}
	for _, p := range all {
		needs[p] = own.numbersOf(p.pid)
	}
	return needs
}

// nextGeneration returns filters that meet the needs of all processes, or nil if there is no room for any.
//
// At first a process watches only what it needs, as another may have a socket under the same number. Later all watch
// the same numbers, so that the next steps of a script inherit them. The last filter that fits watches every number.
func (f *filters) nextGeneration(needs map[process]numbers, set ruleSet) *filters {
	length := func(n numbers) int { return len(filter(n.rules(set), 0)) }
	next, longest := &filters{of: maps.Clone(needs), base: set.base}, numbers{}
	for _, n := range needs {
		if next.union = next.union.with(n); len(n) > len(longest) {
			longest = n
		}
	}
	if f.common != nil || len(longest) > mostRuns || f.added+length(longest) > mostPrivate {
		if longest = next.union.fillGaps(); f.added+length(longest)+length(allNumbers()) > mostAdded {
			longest = allNumbers()
		}
		next.common, next.union = longest, longest
		for p := range needs {
			next.of[p] = longest
		}
	}
	if next.rules, next.added = next.union.rules(set), f.added+length(longest); len(needs) == 0 || next.added > mostAdded {
		return nil
	}
	return next
}

// heirs lists the processes that may still make calls. If they are to get listeners, it returns nil unless all their
// threads have exactly the starter's filters, and init may take their descriptors.
func heirs(starter int, listen bool) (all []process) {
	var sys *kernel.Sys
	pids, err := programs()
	init, failed := procfs.ReadStatus(starter)
	if err != nil || failed != nil || listen && init.Filters == 0 {
		return nil
	}
	for _, pid := range pids {
		tids, _ := procfs.Tasks(pid) //nolint:errcheck // then ReadStat fails, too
		live := false
		for _, tid := range tids {
			st, err := procfs.ReadStatus(tid)
			switch {
			case err == nil && (st.State == 'Z' || st.ShdPnd&(1<<(unix.SIGKILL-1)) != 0), unix.Kill(pid, 0) == unix.ESRCH:
			case err != nil || listen && st.Filters != init.Filters:
				return nil
			default:
				live = true
			}
		}
		if st, err := procfs.ReadStat(pid); live && err == nil {
			if _, err = sys.DupFrom(pid, -1); listen && !errors.Is(err, unix.EBADF) {
				return nil
			}
			all = append(all, process{pid, st.StartTicks})
		} else if unix.Kill(pid, 0) != unix.ESRCH && (err != nil || len(tids) == 0) {
			return nil
		}
	}
	return all
}

// programs lists the processes but init.
func programs() ([]int, error) {
	pids, err := procfs.Numbered("/proc")
	return slices.DeleteFunc(pids, func(pid int) bool { return pid == 1 }), err
}
