package solo

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// checkAccess refuses a process whose descriptors cannot be listed: nothing else would be permitted either.
func checkAccess(pid int) error {
	if _, err := procfs.FDs(pid); errors.Is(err, fs.ErrNotExist) {
		return &apierror.Exit{Code: job.ExitUsage, Err: fmt.Errorf("process %d: %w", pid, unix.ESRCH)}
	} else if err != nil {
		return &apierror.Exit{Code: job.ExitPermission, Err: fmt.Errorf("%w (it is another user's, or not dumpable)", err)}
	}
	return nil
}

// orphansOf returns the other children of pid's parent when that is the init
// of a pid namespace of its own, as the caller sees it.
func orphansOf(pid int) ([]int, error) {
	init, err := initOf(pid)
	if init == 0 || err != nil {
		return nil, err
	}
	kids, err := procfs.Children(init)
	if err != nil {
		return nil, err
	}
	kids = slices.DeleteFunc(kids, func(kid int) bool {
		s, err := procfs.ReadStat(kid)
		return kid == pid || err != nil || s.State == 'Z' || s.State == 'X'
	})
	slices.Sort(kids)
	return kids, nil
}

// initOf returns pid's parent when that is the init of a pid namespace of its own, else 0.
func initOf(pid int) (int, error) {
	st, err := procfs.ReadStatus(pid)
	if err != nil {
		return 0, err
	}
	parent, err := procfs.ReadStatus(st.PPid)
	if err != nil || len(parent.NSPid) < 2 || parent.Inner() != 1 {
		return 0, nil //nolint:nilerr // its parent ended, or is not ours to look at
	}
	return st.PPid, nil
}

// ProgramOf returns the program that process pid supervises, if that is a `lam proc run` or `restart`, and else
// pid itself. So the $! of a shell names the program.
func ProgramOf(pid int) int {
	inits, _ := procfs.Children(pid) //nolint:errcheck // the code that inspects the process reports it
	var kids []int
	for _, init := range inits { // the shell may have left lam other children
		more, _ := procfs.Children(init) //nolint:errcheck // likewise
		kids = append(kids, more...)
	}
	for _, kid := range kids {
		c, _, err := coveredAround(kid)
		if st, gone := procfs.ReadStatus(kid); err == nil && gone == nil && st.Inner() == c.Root {
			return kid
		}
	}
	return pid
}

// trees returns pid, its orphans, and the descendants of all.
func trees(pid int) ([]int, error) {
	out, err := procfs.Tree(pid)
	if err != nil {
		return nil, err
	}
	orphans, err := orphansOf(pid)
	if err != nil {
		return nil, err
	}
	for _, o := range orphans {
		below, err := procfs.Tree(o)
		if err != nil {
			continue // it ended meanwhile
		}
		out = append(out, below...)
	}
	return out, nil
}
