package progress

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Thread describes a thread that is waited for: its process, its state, and the file that it is blocked on.
func Thread(pid, tid int) string {
	dir := fmt.Sprintf("/proc/%d/task/%d", pid, tid)
	who := fmt.Sprintf("process %d (%s)", pid, read(fmt.Sprintf("/proc/%d", pid), "comm"))
	if tid != pid {
		who = fmt.Sprintf("thread %d of %s", tid, who)
	}
	switch stateOf(dir) {
	case "":
		return fmt.Sprintf("process %d, which has ended", pid)
	case "R":
		return who + ", which runs"
	case "D":
		return who + ", which is blocked in the kernel" + where(dir)
	case "T", "t":
		return who + ", which is stopped"
	}
	return who + ", which sleeps" + where(dir)
}

// blockedCall describes a thread of this process that is in uninterruptible sleep, "" if none is.
func blockedCall() string {
	threads, _ := filepath.Glob("/proc/self/task/*") //nolint:errcheck // the pattern is valid
	for _, dir := range threads {
		if stateOf(dir) == "D" {
			return "a disk or a file server" + where(dir)
		}
	}
	return ""
}

// stateOf returns the state letter of proc_pid_stat(5), "" for a thread that is gone.
func stateOf(dir string) string {
	stat := read(dir, "stat")
	if fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:]); len(fields) > 0 {
		return fields[0]
	}
	return ""
}

// where names the kernel function in which a thread sleeps, and the file if the first argument of its call is
// the descriptor of one.
func where(dir string) string {
	var parts []string
	if function := read(dir, "wchan"); function != "" && function != "0" {
		parts = append(parts, "in "+function)
	}
	if call := strings.Fields(read(dir, "syscall")); len(call) > 1 {
		fd, err := strconv.ParseUint(call[1], 0, 31)
		if path, _ := os.Readlink(fmt.Sprintf("%s/fd/%d", dir, fd)); err == nil && fd > 2 && filepath.IsAbs(path) { //nolint:errcheck // no descriptor
			parts = append(parts, "on "+path)
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, " ") + ")"
}

// read returns a file of /proc, "" if it cannot be read.
func read(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name)) //nolint:errcheck // the description is shorter then
	return strings.TrimSpace(string(text))
}
