package host

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

var (
	memoryGroup = regexp.MustCompile(`(?m)^\d+:(memory|):(/.*)`)
	oomKills    = regexp.MustCompile(`(?m)^oom_kill (\d+)`)
)

// OOMKills returns how many processes of our control group the kernel has killed for lack of memory; 0 if it
// does not say. Source: memory.events in cgroup-v2.rst, memory.oom_control in cgroup-v1/memory.rst.
func OOMKills() int {
	groups, _ := procfs.Read(os.Getpid(), "cgroup")
	for _, g := range memoryGroup.FindAllStringSubmatch(string(groups), -1) {
		for _, name := range []string{"memory.events", "memory.oom_control"} {
			text, _ := os.ReadFile(filepath.Join("/sys/fs/cgroup", g[1], g[2], name))
			if m := oomKills.FindSubmatch(text); m != nil {
				n, _ := strconv.Atoi(string(m[1]))
				return n
			}
		}
	}
	return 0
}
