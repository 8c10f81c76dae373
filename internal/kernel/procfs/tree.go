package procfs

import (
	"errors"
	"fmt"
	"os"
	"sort"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Tasks lists the threads of process pid, ascending.
func Tasks(pid int) ([]int, error) {
	return listNumbers(pid, "task")
}

// Children lists the child processes of all threads of pid, ascending.
func Children(pid int) ([]int, error) {
	tids, err := Tasks(pid)
	if err != nil {
		return nil, err
	}
	var out []int
	for _, tid := range tids {
		b, err := Read(pid, fmt.Sprintf("task/%d/children", tid))
		if err != nil {
			if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
				continue
			}
			return nil, err
		}
		kids, err := numbers(string(b))
		if err != nil {
			return nil, errorf(pid, "children: %w", err)
		}
		out = append(out, kids...)
	}
	sort.Ints(out)
	return out, nil
}

// Tree returns pid and its descendants, parents first.
func Tree(pid int) ([]int, error) {
	out := []int{pid}
	kids, err := Children(pid)
	if err != nil {
		return nil, err
	}
	for _, k := range kids {
		below, err := Tree(k)
		if err != nil {
			continue // it ended meanwhile
		}
		out = append(out, below...)
	}
	return out, nil
}

// Find returns the process that has the id inner in the innermost pid namespace,
// among pids and their children.
//
// Expected errors: kernel.ErrGone when there is none.
func Find(pids []int, inner int) (int, error) {
	for _, pid := range pids {
		kids, err := Children(pid)
		if err != nil {
			return 0, err
		}
		for _, at := range append([]int{pid}, kids...) {
			if st, err := ReadStatus(at); err == nil && st.Inner() == inner {
				return at, nil
			}
		}
	}
	return 0, errorf(inner, "not found: %w", kernel.ErrGone)
}
