package host

import (
	"os"
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Numbered returns the numeric names in a directory of /proc. Like the other functions of this file it
// knows nothing of processes that have ended or belong to another user.
func Numbered(dir string) []int {
	all, _ := procfs.Numbered(dir)
	return all
}

// Target returns what a descriptor of a process refers to, or "".
func Target(pid, fd int) string {
	link, _ := os.Readlink(procfs.FDPath(pid, fd))
	return link
}

// OpenFlags returns the O_* flags of a descriptor of a process, or 0.
func OpenFlags(pid, fd int) int {
	if info, err := procfs.ReadFDInfo(pid, fd); err == nil {
		return info.Flags
	}
	return 0
}

// Lineage returns a process and its ancestors.
func Lineage(pid int) (all []int) {
	for pid > 0 && !slices.Contains(all, pid) {
		all = append(all, pid)
		if st, err := procfs.ReadStat(pid); err == nil {
			pid = st.PPid
		}
	}
	return all
}
