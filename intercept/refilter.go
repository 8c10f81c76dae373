package intercept

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Descriptor is one of a process.
type Descriptor struct{ PID, FD int }

// Outdated reports whether a handler has rules that the filters lack. Plan adds them, or Renew.
func (l *Layer) Outdated() bool {
	return l.Active() && len(rulesOf(l.backend, l.cfg.Handlers)) > len(l.refilter.now.Load().base)
}

// Renew brings an Outdated layer up to date if it has no process, and else does nothing. On the starter's thread.
//
// Expected errors: none. After any, no process can be started.
func (l *Layer) Renew() error {
	if pids, err := programs(); err != nil || len(pids) > 0 || !l.Outdated() {
		return err
	}
	rules := rulesOf(l.backend, l.cfg.Handlers)
	swapped, err := l.backend.swap(rules)
	if swapped {
		l.refilter.now.Store(&filters{base: rules, rules: rules, added: l.refilter.now.Load().added})
	}
	return err
}

// Plan returns the next filter of every process, by pid. The filters have the handlers' present rules, and watch the
// wanted descriptors. Plan returns nil if the present filters will do, or if there can be no new ones.
//
// Precondition: all processes are frozen until Take.
func (l *Layer) Plan(wanted []Descriptor) map[int][]byte {
	outdated := l.Outdated()
	l.refilter.planned.Store(nil)
	if len(wanted) == 0 && !outdated || slices.ContainsFunc(wanted, func(d Descriptor) bool { return d.FD <= 2 }) {
		return nil
	}
	now, set := *l.refilter.now.Load(), ruleSet{rulesOf(l.backend, l.cfg.Handlers), l.cfg.Watch}
	if outdated { // this is rare, and must not fail for the budget, beyond which the kernel has room
		now.added -= len(filter(now.union.fillGaps().rules(set), 0))
	}
	next := now.nextGeneration(now.findNeeds(l.backend.heirs(), wanted), set)
	if next == nil {
		return nil
	}
	byPID := map[int][]byte{}
	for p, watched := range next.of {
		action, ok := l.backend.actionFor(watched)
		if !ok {
			return nil
		}
		byPID[p.pid] = kernel.FilterBytes(filter(watched.rules(set), action))
	}
	l.refilter.planned.Store(next)
	return byPID
}

// Swap closes the listeners, so that the planned filters can be installed. It returns false if nothing has changed. On the
// starter's thread.
func (l *Layer) Swap() (swapped bool, err error) {
	next, all := l.refilter.planned.Load(), l.backend.heirs()
	open, err := procfs.FDs(procfs.Self)
	var limit unix.Rlimit
	if next == nil || err != nil || unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil || uint64(2*len(open)+len(all)) > limit.Cur ||
		len(all) != len(next.of) || slices.ContainsFunc(all, func(p process) bool { _, ok := next.of[p]; return !ok }) {
		return false, nil //nolint:nilerr // the old filters stay
	}
	return l.backend.swap(next.base)
}

// Take follows the installation of the planned filters. listeners has their descriptors, by pid. On the starter's thread.
func (l *Layer) Take(listeners map[int]int) error {
	next := l.refilter.planned.Swap(nil)
	if next == nil {
		return errors.New("no filters were planned")
	}
	l.refilter.now.Store(next)
	return l.backend.take(next, listeners)
}

// Refiltered reports whether some process may watch more numbers than AlwaysWatched.
func (l *Layer) Refiltered() bool { return len(l.refilter.now.Load().union) > 0 }

// WatchedBy returns a test for the descriptor numbers that a process watches for sure.
func (l *Layer) WatchedBy(pid int) func(fd int) bool {
	return l.refilter.now.Load().numbersOf(pid).watch
}

// MayWatch reports whether any process may watch a descriptor number.
func (l *Layer) MayWatch(fd int) bool { return l.refilter.now.Load().union.watch(fd) }

// TakeNotes returns what the user has yet to be told about the filters.
func (l *Layer) TakeNotes() []string { return l.refilter.takeNotes() }
