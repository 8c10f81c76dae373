package ptrace

import (
	"strconv"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ReadLimits reads the resource limits of process pid, which may be any that can
// be traced; prlimit(2) permits less. Source: proc_pid_limits(5); the lines are
// in the order of the resources' numbers.
func ReadLimits(pid int) ([]image.Rlimit, error) {
	b, err := procfs.Read(pid, "limits")
	if err != nil {
		return nil, err
	}
	out, ok := parseLimits(string(b))
	if !ok {
		return nil, errorf(pid, "limits: not understood: %q", b)
	}
	return out, nil
}

func parseLimits(text string) ([]image.Rlimit, bool) {
	const resources, nameWidth = 16, 26 // RLIM_NLIMITS; names have spaces in them
	lines := strings.Split(strings.TrimSpace(text), "\n")
	if len(lines) != resources+1 {
		return nil, false
	}
	out := make([]image.Rlimit, resources)
	for i, line := range lines[1:] {
		if len(line) < nameWidth {
			return nil, false
		}
		words := strings.Fields(line[nameWidth:])
		if len(words) < 2 {
			return nil, false
		}
		cur, ok1 := parseLimit(words[0])
		hard, ok2 := parseLimit(words[1])
		if !ok1 || !ok2 {
			return nil, false
		}
		out[i] = image.Rlimit{Resource: i, Cur: cur, Max: hard}
	}
	return out, true
}

func parseLimit(word string) (uint64, bool) {
	if word == "unlimited" {
		return ^uint64(0), true
	}
	n, err := strconv.ParseUint(word, 10, 64)
	return n, err == nil
}
