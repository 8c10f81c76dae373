package witness

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
)

// A file that has become large under an ordinary descriptor would be copied in every stall, so its number gets
// watched. That takes a new filter, which can have a listener only once the old one is closed. Then every process
// needs one, and all are frozen meanwhile: Plan, Swap, the engine's injection, Take.
//
// No filter can be removed, and the kernel limits their total length. So filters watch more as that budget shrinks,
// until no further one can be needed: see nextGeneration.

const (
	copyBudget = 64 << 20 // bytes of files open for update that a stall copies instead
	mostRuns   = 8        // of consecutive numbers, in one filter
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
	rules  []rule  // of union
	added  int     // instructions of this and earlier generations
}

// refilter is what the witness knows of the processes' filters.
type refilter struct {
	base    []rule
	traced  *tracedCalls // as in listeners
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

// unwatched lists the descriptors, among some numbers, through which files can be changed in place unannounced.
//
// Expected errors: those of /proc, with a list that may be incomplete.
func (f *filters) unwatched(among func(fd int) bool) ([]descriptor, error) {
	all, err := descriptors("/proc", func(fd int) bool { return !isSeen(fd) && among(fd) })
	byPID := map[int]numbers{}
	return slices.DeleteFunc(all, func(d descriptor) bool {
		if _, known := byPID[d.pid]; !known {
			byPID[d.pid] = f.numbersOf(d.pid)
		}
		return d.appends || byPID[d.pid].watch(d.fd)
	}), err
}

func anyNumber(int) bool { return true }

// heldBy returns a test for the numbers that some writers may have.
func heldBy(list []Writer) func(fd int) bool {
	return func(fd int) bool {
		return slices.ContainsFunc(list, func(w Writer) bool { return !w.Append && w.Lowest <= fd && fd <= w.Highest })
	}
}

// writers is Writers for processes with these filters.
func (f *filters) writers(list []Writer) []journal.Writer {
	out := Writers("/proc", list)
	if len(list) == 0 || len(f.of) == 0 {
		return out
	}
	loose, err := f.unwatched(heldBy(list))
	for i, w := range list {
		if err == nil && !out[i].Announced && !w.Append && w.Lowest > 2 {
			file, _ := identify(out[i].File)
			out[i].Announced = file != inode{} && !slices.ContainsFunc(loose, func(d descriptor) bool { return d.file == file })
		}
	}
	return out
}

// unseen is Unseen for processes with these filters.
func (f *filters) unseen() []journal.Writer {
	loose, _ := f.unwatched(anyNumber) //nolint:errcheck // as in Unseen
	return asWriters(loose)
}

// tooLarge returns the unwatched descriptors of the largest files that are open for update, until the rest fits copyBudget.
func tooLarge(w *Witness, list []Writer) (out []descriptor) {
	sizes, writers := map[inode]int64{}, map[inode]journal.Writer{}
	var total int64
	for i, open := range Writers("/proc", list) {
		if open.Update && !open.Announced && !open.Append && !open.Leased && list[i].Lowest > 2 {
			if file, size := identify(open.File); size > 0 && sizes[file] == 0 {
				sizes[file], writers[file], total = size, open, total+size
			}
		}
	}
	if total <= copyBudget {
		return nil
	}
	loose, err := w.refilter.now.Load().unwatched(heldBy(list))
	byFile := map[inode][]descriptor{}
	for _, d := range loose {
		byFile[d.file] = append(byFile[d.file], d)
	}
	total = 0
	for _, file := range slices.SortedFunc(maps.Keys(sizes), func(a, b inode) int { return cmp.Compare(sizes[a], sizes[b]) }) {
		its := byFile[file]
		if err != nil || len(its) == 0 || !w.files.WantsWrites(writers[file].File) {
			continue
		}
		if total += sizes[file]; total > copyBudget && !writers[file].Mapped() {
			out = append(out, its...)
		}
	}
	return out
}

// reliedOn returns the unwatched descriptors of rebuilt processes whose writes the epoch's journal counts on.
func reliedOn(w *Witness) []descriptor {
	loose, _ := w.refilter.now.Load().unwatched(anyNumber) //nolint:errcheck // what cannot be seen was not announced at the epoch
	return slices.DeleteFunc(loose, func(d descriptor) bool { return !w.files.NeedsWrites(d.path) })
}

// saveUnwatched carries out Save.
func saveUnwatched(w *Witness) error {
	for _, d := range reliedOn(w) {
		fd, err := unix.Open(d.path, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err == nil {
			err = errors.Join(w.files.NoteUnannounced(fd), unix.Close(fd))
		}
		if err != nil {
			return fmt.Errorf("save the file of %s: %w", d.path, err)
		}
	}
	return nil
}

// plan returns the next filter of every process, by pid. It returns nil if the descriptors cannot be watched.
func (r *refilter) plan(starter int, wanted []descriptor) map[int][]byte {
	if r.planned.Store(nil); len(wanted) == 0 || slices.ContainsFunc(wanted, func(d descriptor) bool { return d.fd <= 2 }) {
		return nil
	}
	now := r.now.Load()
	next := now.nextGeneration(now.findNeeds(heirs(starter, r.traced == nil), wanted), r.base)
	if next == nil {
		return nil
	}
	programs := map[int][]byte{}
	for p, watched := range next.of {
		action, ok := r.traced.actionFor(watched)
		if !ok {
			return nil
		}
		programs[p.pid] = kernel.FilterBytes(filter(watched.rules(r.base), action))
	}
	r.planned.Store(next)
	return programs
}

// findNeeds returns the numbers that the next filter of each process has to watch. They include all that its present
// filters may watch: a call that only those announce would fail with ENOSYS, as their listeners are closed.
func (f *filters) findNeeds(all []process, wanted []descriptor) map[process]numbers {
	byPID := map[int][]run{}
	for _, d := range wanted {
		byPID[d.pid] = append(byPID[d.pid], run{d.fd, d.fd})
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
func (f *filters) nextGeneration(needs map[process]numbers, base []rule) *filters {
	length := func(n numbers) int { return len(filter(n.rules(base), 0)) }
	next, longest := &filters{of: maps.Clone(needs)}, numbers{}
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
	if next.rules, next.added = next.union.rules(base), f.added+length(longest); len(needs) == 0 || next.added > mostAdded {
		return nil
	}
	return next
}

// heirs lists the processes that may still make calls. If they are to get listeners, it returns nil unless all their
// threads have exactly the starter's filters, and init may take their descriptors.
func heirs(starter int, listen bool) (all []process) {
	var sys *kernel.Sys
	pids, err := programs("/proc")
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

// swap carries out Swap, on the starter's thread. It returns false if nothing has changed.
func (r *refilter) swap(calls *listeners) (swapped bool, err error) {
	next, all := r.planned.Load(), heirs(calls.starter, true)
	open, err := procfs.FDs(procfs.Self)
	var limit unix.Rlimit
	if next == nil || err != nil || unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil || uint64(2*len(open)+len(all)) > limit.Cur ||
		len(all) != len(next.of) || slices.ContainsFunc(all, func(p process) bool { _, ok := next.of[p]; return !ok }) {
		return false, nil //nolint:nilerr // the files are copied instead
	}
	// The kernel looks for an older listener after nearly all other checks. One worker may be busy with a call of ours.
	if _, err := listen(r.base); !errors.Is(err, unix.EBUSY) || calls.answering.Load() > 1 {
		return false, nil
	}
	if err = calls.change(func() error { return calls.replace(r.base) }); errors.Is(err, errBusy) {
		return false, nil
	}
	return true, err
}

// take carries out Take, on the starter's thread.
func (r *refilter) take(calls *listeners, theirs map[int]int) error {
	var sys *kernel.Sys
	var taken []*listener
	next := r.planned.Swap(nil)
	if next == nil {
		return errors.New("no filters were planned")
	}
	if r.traced != nil {
		r.now.Store(next)
		return nil
	}
	for p, numbers := range next.of {
		fd, err := sys.DupFrom(p.pid, theirs[p.pid])
		if err != nil {
			return err
		}
		seccomp := kernel.Listener(fd)
		taken = append(taken, &listener{seccomp, seccomp, numbers})
	}
	r.now.Store(next)
	return calls.change(func() error {
		for _, l := range taken {
			calls.add(l)
		}
		return nil
	})
}
