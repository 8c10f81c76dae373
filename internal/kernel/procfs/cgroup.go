package procfs

import "strings"

// Cgroup is a line of /proc/PID/cgroup. Source: cgroups(7).
type Cgroup struct {
	Controllers string // separated by commas; "" in version 2
	Path        string
}

// ParseCgroups parses the text of /proc/PID/cgroup.
func ParseCgroups(text string) (all []Cgroup) {
	for line := range strings.Lines(text) {
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 {
			all = append(all, Cgroup{f[1], f[2]})
		}
	}
	return all
}
