package limits

import (
	"fmt"
	"math"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// CountFreeThreads returns how many more threads this process may start, and names the limit that decides. A result above
// enough may be too small. The Go runtime ends the process if a thread cannot be started.
func CountFreeThreads(enough int64) (free int64, limit string) {
	free = math.MaxInt32
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NPROC, &l) == nil && l.Cur < math.MaxInt32 && !isRealRoot() {
		free, limit = int64(l.Cur)-countUserThreads(int64(l.Cur)-enough), fmt.Sprint("ulimit -u from ", l.Cur)
	}
	for _, g := range procfs.OwnCgroups(os.DirFS("/"), "pids") { // limits that cannot be read count as none
		for dir := "/" + g.Dir; len(dir) > len(g.Top); dir = path.Dir(dir) {
			if most, ok := readNumber(dir + "/pids.max"); ok {
				if used, _ := readNumber(dir + "/pids.current"); most-used < free {
					free, limit = most-used, fmt.Sprintf("%s/pids.max from %d", dir, most)
				}
			}
		}
	}
	return free, limit
}

// isRealRoot reports whether the kernel ignores our RLIMIT_NPROC.
func isRealRoot() bool {
	var st unix.Stat_t
	return unix.Stat("/proc", &st) == nil && int(st.Uid) == os.Getuid() && st.Uid == 0 // else root is not mapped
}

// countUserThreads counts the threads of our user, or those of the machine if they are fewer than harmless.
func countUserThreads(harmless int64) (n int64) {
	load, _ := os.ReadFile("/proc/loadavg")
	_, total, _ := strings.Cut(string(load), "/")
	if _, err := fmt.Sscan(total, &n); err == nil && n < harmless {
		return n
	}
	n = 0
	pids, _ := procfs.Numbered("/proc")
	for _, pid := range pids {
		var st unix.Stat_t
		if unix.Stat(procfs.Path(pid, "task"), &st) == nil && int(st.Uid) == os.Getuid() {
			n += int64(st.Nlink) - 2
		}
	}
	return n
}

func readNumber(file string) (int64, bool) {
	text, _ := os.ReadFile(file)
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return n, err == nil
}
