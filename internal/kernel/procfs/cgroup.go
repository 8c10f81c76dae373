package procfs

import (
	"io/fs"
	"path"
	"strings"
)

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

// CgroupDir is where a control group is mounted.
type CgroupDir struct {
	Dir, Top string // its directory and the topmost one to be seen, without the leading slash
	Unified  bool   // version 2
}

// FindCgroups returns the groups in the text of /proc/PID/cgroup that are mounted and may have a controller.
func FindCgroups(mounts []Mount, groups, controller string) (out []CgroupDir) {
	for _, m := range mounts {
		unified := m.Type == "cgroup2"
		if !unified && (m.Type != "cgroup" || !hasWord(m.SuperOptions, controller)) {
			continue
		}
		for _, g := range ParseCgroups(groups) {
			if unified != (g.Controllers == "") || !unified && !hasWord(g.Controllers, controller) {
				continue
			}
			top := strings.TrimPrefix(m.Point, "/")
			out = append(out, CgroupDir{path.Join(top, below(g.Path, m.Root)), path.Clean(top), unified})
		}
	}
	return out
}

func hasWord(list, word string) bool { return strings.Contains(","+list+",", ","+word+",") }

// below returns the part of a group's path below the group that is mounted; "" if it lies elsewhere, as
// in containers, where only the mounted group is visible.
func below(group, mounted string) string {
	rest, ok := strings.CutPrefix(group, strings.TrimSuffix(mounted, "/"))
	if !ok || !strings.HasPrefix(rest, "/") || strings.Contains(rest, "/..") {
		return ""
	}
	return rest
}

// OwnCgroups is FindCgroups for this process; root has /proc. What cannot be read has no groups.
func OwnCgroups(root fs.FS, controller string) []CgroupDir {
	mounts, _ := fs.ReadFile(root, "proc/self/mountinfo")
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	return FindCgroups(ParseMounts(mounts), string(groups), controller)
}
