package batch

import (
	"os"
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// numbered returns the numeric names in a directory of /proc. Like the other functions of this file it
// knows nothing of processes that have ended or belong to another user.
func numbered(dir string) []int {
	all, _ := procfs.Numbered(dir)
	return all
}

// target returns what a descriptor of a process refers to, or "".
func target(pid, fd int) string {
	link, _ := os.Readlink(procfs.FDPath(pid, fd))
	return link
}

// openFlags returns the O_* flags of a descriptor of a process, or 0.
func openFlags(pid, fd int) int {
	if info, err := procfs.ReadFDInfo(pid, fd); err == nil {
		return info.Flags
	}
	return 0
}

// lineage returns a process and its ancestors.
func lineage(pid int) (all []int) {
	for pid > 0 && !slices.Contains(all, pid) {
		all = append(all, pid)
		if st, err := procfs.ReadStat(pid); err == nil {
			pid = st.PPid
		}
	}
	return all
}

// othersPrintTo reports whether path is the standard output or error of a process that is neither an
// ancestor nor a descendant of this one, or of caller.
func othersPrintTo(path string, caller int) bool {
	ours := append(lineage(os.Getpid()), lineage(caller)...)
	return slices.ContainsFunc(numbered("/proc"), func(pid int) bool {
		prints := func() bool { return target(pid, 1) == path || target(pid, 2) == path }
		if slices.Contains(ours, pid) || !prints() {
			return false
		}
		above := lineage(pid)
		return !slices.Contains(above, os.Getpid()) && !slices.Contains(above, caller) && prints() // it may have ended
	})
}
