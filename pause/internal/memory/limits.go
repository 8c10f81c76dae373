package memory

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// ForImages is pause.Memory.
func ForImages() (left, size int64, err error) { return Poll(job.PolledLimit{})() }

// Poll is pause.PollMemory.
func Poll(l job.PolledLimit) func() (left, size int64, err error) {
	g := &gauge{FS: os.DirFS("/")}
	return func() (left, size int64, err error) {
		limit, err := g.tightest()
		limit = (&polled{PolledLimit: l}).within(limit)
		return max(0, limit.left-min(limit.size/8, headroom)), limit.size, err
	}
}

// noLimit is the room in a group without a limit. It is also what version 1 groups report when they
// have no limit.
const noLimit = math.MaxInt64 &^ 0xfff

// memoryLimit is the memory of the machine or of a control group, in bytes.
type memoryLimit struct {
	left, size int64
	dir        string // stands for it in claims; without the leading slash
}

// tightest returns the limit that leaves the least to us and to pids. With hard, what is left is counted
// until the kernel kills a process, not until it slows one down by writing back or swapping.
func tightest(root fs.FS, pids []int, hard bool) (memoryLimit, error) {
	text, err := fs.ReadFile(root, "proc/meminfo")
	if err != nil {
		return memoryLimit{}, err
	}
	free, ok := procfs.Counter(text, "MemAvailable:")
	size, known := procfs.Counter(text, "MemTotal:")
	if !ok || !known {
		return memoryLimit{}, errors.New("/proc/meminfo does not tell what is available")
	}
	least := memoryLimit{left: free << 10, size: size << 10, dir: "dev"} // kB
	mounts, err := fs.ReadFile(root, "proc/self/mountinfo")
	if err != nil {
		return memoryLimit{}, err
	}
	procs := []string{"self"}
	for _, pid := range pids {
		procs = append(procs, strconv.Itoa(pid))
	}
	seen := map[string]bool{}
	for _, p := range procs {
		groups, err := fs.ReadFile(root, "proc/"+p+"/cgroup")
		if p != "self" && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH)) {
			continue // it has ended
		}
		if err != nil {
			return memoryLimit{}, err
		}
		if seen[string(groups)] { // most processes are in the same groups
			continue
		}
		seen[string(groups)] = true
		for _, g := range memoryGroups(procfs.ParseMounts(mounts), string(groups)) {
			for dir := g.dir; !seen[dir]; dir = path.Dir(dir) {
				seen[dir] = true
				room, limit, err := g.room(root, dir, hard)
				if err != nil {
					return memoryLimit{}, err
				}
				if room <= least.left {
					least = memoryLimit{left: room, size: limit, dir: dir}
				}
				if dir == g.top {
					break
				}
			}
		}
	}
	if swap, _ := procfs.Counter(text, "SwapFree:"); hard {
		least.left += swap << 10
	}
	return least, nil
}

// memoryGroup is a control group that may limit memory. Source: cgroups(7).
type memoryGroup struct {
	dir, top string // its directory and the topmost one to be seen, without the leading slash
	unified  bool   // version 2
}

// memoryGroups finds the groups of a process: groups is its /proc/PID/cgroup,
// mounts our mountinfo. Groups that are mounted nowhere cannot be asked.
func memoryGroups(mounts []procfs.Mount, groups string) []memoryGroup {
	var out []memoryGroup
	for _, g := range procfs.FindCgroups(mounts, groups, "memory") {
		out = append(out, memoryGroup{dir: g.Dir, top: g.Top, unified: g.Unified})
	}
	return out
}

// room returns what the lowest limit of the group in dir leaves, and that limit. The page cache can be
// reclaimed, so it does not count as used, except for pages that are still to be written back.
// hard is as for tightest.
func (g *memoryGroup) room(root fs.FS, dir string, hard bool) (left, limit int64, err error) {
	limits, usage, files := []string{"memory.limit_in_bytes"}, "memory.usage_in_bytes", "total_"
	unwritten := []string{"total_dirty", "total_writeback"}
	if g.unified {
		unwritten = []string{"file_dirty", "file_writeback"}
		limits, usage, files = []string{"memory.max", "memory.high"}, "memory.current", ""
	}
	if hard {
		limits, unwritten = limits[:1], nil
	}
	limit = noLimit
	for _, name := range limits {
		n, err := readCount(root, path.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) { // the topmost group, or memory is not counted here
			continue
		}
		if err != nil {
			return 0, 0, err
		}
		limit = min(limit, n)
	}
	if limit == noLimit {
		return noLimit, noLimit, nil
	}
	used, err := readCount(root, path.Join(dir, usage))
	if err != nil {
		return 0, 0, err
	}
	stat, err := fs.ReadFile(root, path.Join(dir, "memory.stat"))
	if err != nil {
		return 0, 0, err
	}
	for _, key := range []string{"active_file", "inactive_file"} {
		n, _ := procfs.Counter(stat, files+key) // what is not reported counts as used
		used -= n
	}
	for _, key := range unwritten {
		n, _ := procfs.Counter(stat, key)
		used += n
	}
	return limit - max(0, used), limit, nil
}

// readCount reads a file with one number; "max" is noLimit.
func readCount(root fs.FS, name string) (int64, error) {
	text, err := fs.ReadFile(root, name)
	if err != nil {
		return 0, err
	}
	word := strings.TrimSpace(string(text))
	if word == "max" {
		return noLimit, nil
	}
	n, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return min(n, noLimit), nil
}
