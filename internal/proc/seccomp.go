package proc

import (
	"fmt"
	"slices"
)

// ownFilters reports whether a process has seccomp filters that the init of its pid
// namespace did not give it. Filters are inherited and never taken away, so those of init
// stand for the place where a program runs, and whatever is started there has them as well.
// One thread of init starts everything, and may have more of them than the others
// (journal/witness).
//
// Expected errors: those of reading the status of its ancestors.
func ownFilters(st *Status) (bool, error) {
	if st.Seccomp == 0 {
		return false, nil
	}
	for at := st; ; {
		if at.Inner() == 1 {
			return !startedWith(at, st), nil
		}
		if at.PPid == 0 {
			return true, nil // its init is not to be seen from here
		}
		parent, err := ReadStatus(at.PPid)
		if err != nil {
			return false, fmt.Errorf("parent: %w", err)
		}
		at = parent
	}
}

// startedWith reports whether a thread of init has the filters of a process. The one that
// starts processes is usually the first.
func startedWith(init, st *Status) bool {
	same := func(t *Status) bool { return t.Seccomp == st.Seccomp && t.Filters == st.Filters }
	if same(init) {
		return true
	}
	tids, _ := Tasks(init.Tgid) //nolint:errcheck // it ends, and so does the process
	return slices.ContainsFunc(tids, func(tid int) bool {
		t, err := ReadStatus(tid)
		return err == nil && same(t)
	})
}

// CheckThread refuses a thread with the status st that has other seccomp filters than the
// first one: they might answer an injected call by killing it. Call it between Batch and Run.
//
// Expected errors: ErrUnsupported.
func (f *Frozen) CheckThread(st *Status) error {
	if f.filters != nil && *f.filters != [2]int{st.Seccomp, st.Filters} {
		return errorf(f.PID, "inject: %w", Unsupported("a thread of the program has a seccomp filter"))
	}
	return nil
}
