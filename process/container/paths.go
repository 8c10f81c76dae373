package container

import (
	"cmp"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

const deletedSuffix = " (deleted)"

// xinoBits are the upper bits in which an overlay may add its layer to an inode number. Before Linux 6.8 the list of
// mappings lacks them.
const xinoBits = 12

// podPath returns the path that an image has for the file name on mount m.
func (s *Set) podPath(m *procfs.Mount, name string) string {
	return cmp.Or(s.views[0].mounts.Locate(m, name), image.ContainerPrefix+name)
}

// Path translates a path of process pid.
func (s *Set) Path(pid int, name string) string {
	if s.of[pid] == 0 || !strings.HasPrefix(name, "/") {
		return name
	}
	return s.podPath(s.views[s.of[pid]].mounts.At(name), name)
}

// OpenFile translates the path of a file that was opened through a mount. It also returns the container in which
// name leads to that file, or 0.
func (s *Set) OpenFile(mountID int, name string, st *unix.Stat_t) (path string, container int) {
	for id, v := range s.views {
		m := v.mounts.ByID(mountID)
		if m == nil {
			continue
		}
		if id == 0 {
			break
		}
		if v.stat(name, st.Ino) != nil {
			container = id
		}
		if bare := strings.TrimSuffix(name, deletedSuffix); bare == m.Point && bare != name {
			return image.ContainerPrefix + name, 0
		}
		return s.podPath(m, name), container
	}
	return name, 0
}

// stat returns the status of a file if it has the given inode number. Device numbers cannot be compared: those
// of an overlay differ between stat(2) and the list of mappings.
func (v *view) stat(name string, ino uint64) *unix.Stat_t {
	var st unix.Stat_t
	if unix.Lstat(v.root()+name, &st) != nil {
		return nil
	}
	if m := v.mounts.At(name); st.Ino != ino && (m == nil || m.Type != "overlay" || (st.Ino^ino)<<xinoBits != 0) {
		return nil
	}
	return &st
}

// Mapped translates a file that process pid has mapped. One that the container does not have under its name
// was opened outside, and has the pod's path already.
func (s *Set) Mapped(pid int, f image.MappedFile) image.MappedFile {
	if s.of[pid] == 0 || !strings.HasPrefix(f.Path, "/") {
		return f
	}
	if st := s.views[s.of[pid]].stat(f.Path, f.Ino); st != nil {
		f.Path, f.Inside = s.Path(pid, f.Path), f.Path
		f.Size, f.Written = st.Size, st.Mtim.Nano()
	}
	return f
}

// Translate gives the captured process pid its container, and the pod's paths.
//
// Expected errors: *Obstacle; those of stat(2).
func (s *Set) Translate(pid int, p *image.Process) error {
	if p.Container = s.of[pid]; p.Container == 0 {
		return nil
	}
	var exe, cwd unix.Stat_t
	if err := cmp.Or(unix.Stat(procfs.Path(pid, "exe"), &exe), unix.Stat(procfs.Path(pid, "cwd"), &cwd)); err != nil {
		return fmt.Errorf("program and working directory: %w", err)
	}
	if s.views[p.Container].stat(p.Cwd, cwd.Ino) == nil {
		return refuse(pid, "its working directory %s cannot be reached in its container", p.Cwd)
	}
	p.Cwd, p.CwdInside = s.Path(pid, p.Cwd), p.Cwd
	p.Exe.Ino = exe.Ino
	p.Exe = s.Mapped(pid, p.Exe)
	var last, translated image.MappedFile // the mappings of a file are consecutive
	for i := range p.Maps {
		if f := p.Maps[i].File; f != nil {
			if *f != last {
				last, translated = *f, s.Mapped(pid, *f)
			}
			*f = translated
		}
	}
	return nil
}
