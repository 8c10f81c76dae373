package migrate

import (
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

const cgroupTop = "/sys/fs/cgroup"

// followCgroups replaces the open files of a control group that the tree root lacks by those of the groups that the
// processes get now, or by /dev/null if these have no such file. Runtimes such as Go's keep them open to watch their
// limits, and every run of a job has other groups. It reports whether it has changed m.
func followCgroups(root string, m *image.Manifest, groups []procfs.Cgroup) (changed bool) {
	for i := range m.Descriptions {
		d := &m.Descriptions[i]
		if d.Kind != image.FDFile || d.Object != 0 || d.Flags&unix.O_ACCMODE != unix.O_RDONLY || d.File.Mode&unix.S_IFMT != unix.S_IFREG ||
			!job.Within(d.Path, []string{cgroupTop}) || !isMissing(root, d.Path) {
			continue
		}
		changed, d.Container = true, 0
		if d.Path = cgroupFile(root, d.Path, groups); d.Path == "" {
			d.Kind, d.Path, d.File = image.FDDevice, "/dev/null", nil
		} else {
			d.File.Path, d.File.Inside = d.Path, ""
		}
	}
	return changed
}

// cgroupFile returns the file with the name of old in one of the groups, or in the nearest group above; "" if there is
// none. A group has only the files of the controllers that its parent enables.
func cgroupFile(root, old string, groups []procfs.Cgroup) string {
	for _, g := range groups {
		top := path.Join(cgroupTop, g.Controllers)
		for dir := path.Join(top, g.Path); job.Within(old, []string{top}) && job.Within(dir, []string{top}); dir = path.Dir(dir) {
			if name := path.Join(dir, path.Base(old)); !isMissing(root, name) {
				return name
			}
		}
	}
	return ""
}
