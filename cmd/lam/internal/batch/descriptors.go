package batch

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// numbered returns the numeric names in a directory of /proc. Like the other functions of this file it
// knows nothing of processes that have ended or belong to another user.
func numbered(dir string) (all []int) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil {
			all = append(all, n)
		}
	}
	return all
}

// target returns what a descriptor of a process refers to, or "".
func target(pid, fd int) string {
	link, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, fd))
	return link
}

// openFlags returns the O_* flags of a descriptor of a process, or 0.
func openFlags(pid, fd int) int {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", pid, fd))
	_, text, _ := strings.Cut(string(info), "flags:")
	flags, _ := strconv.ParseInt(strings.Fields(text + " 0")[0], 8, 32)
	return int(flags)
}

// processState returns the state and the parent of a process, or zero values. Source: proc_pid_stat(5).
func processState(pid int) (state string, parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, _ = fmt.Sscan(string(stat[bytes.LastIndexByte(stat, ')')+1:]), &state, &parent)
	return state, parent
}

// lineage returns a process and its ancestors.
func lineage(pid int) (all []int) {
	for ; pid > 0 && !slices.Contains(all, pid); _, pid = processState(pid) {
		all = append(all, pid)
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
