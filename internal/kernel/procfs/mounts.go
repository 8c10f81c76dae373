package procfs

import (
	"path"
	"strings"
)

// Mount is a line of proc_pid_mountinfo(5). Paths are unescaped; options are separated by commas.
type Mount struct {
	ID, Parent   int
	PeerGroup    int    // of a shared mount, else 0
	Major, Minor uint64 // of the device
	Root         string // the directory of the file system that is mounted
	Point        string
	Options      string // of this mount
	Type, Source string
	SuperOptions string // of the file system
}

// Mounts lists the mounts that process pid sees.
func Mounts(pid int) ([]Mount, error) {
	text, err := Read(pid, "mountinfo")
	return ParseMounts(text), err
}

// ParseMounts parses the text of /proc/PID/mountinfo. It skips incomplete lines.
func ParseMounts(text []byte) (all []Mount) {
	for line := range strings.SplitSeq(string(text), "\n") {
		left, right, _ := strings.Cut(line, " - ")
		at, fs := strings.Split(left, " "), strings.SplitN(right, " ", 3) // the source may be empty
		if len(at) < 6 || len(fs) < 3 {
			continue
		}
		major, minor, _ := strings.Cut(at[2], ":")
		_, group, _ := strings.Cut(left, " shared:")
		group, _, _ = strings.Cut(group, " ")
		m := Mount{
			ID: int(number(at[0], 10)), Parent: int(number(at[1], 10)), PeerGroup: int(number(group, 10)),
			Major: number(major, 10), Minor: number(minor, 10),
			Root: unescape(at[3]), Point: unescape(at[4]), Options: at[5],
			Type: fs[0], Source: unescape(fs[1]), SuperOptions: fs[2],
		}
		// NFS gives "/" as the root of every mount, also of a bind mount, and the real one after the server's name.
		if _, dir, ok := strings.Cut(m.Source, ":/"); ok && m.Root == "/" && (m.Type == "nfs" || m.Type == "nfs4") {
			m.Root = path.Join("/", dir)
		}
		all = append(all, m)
	}
	return all
}
