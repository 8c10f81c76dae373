package store

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Volumes are all volumes of a job. The first one has the records that concern the whole job.
type Volumes []*Volume

// Concerns reports whether a path leads into a directory of Config.Dirs, or into a journal.
func (all Volumes) Concerns(p string) bool {
	return slices.ContainsFunc(all, func(v *Volume) bool { return v.InRoots(p) || vfs.Below(p, v.Place.Path) })
}

// InOtherMount reports whether no directory of Config.Dirs is on the mount of a file.
func (all Volumes) InOtherMount(name string) bool {
	_, mount, err := vfs.Identify(unix.AT_FDCWD, name)
	for _, v := range all {
		if v.Mount == mount && len(v.Roots) > 0 && !v.LogOnly {
			return false
		}
	}
	return err == nil && mount != 0
}

// Dirs names the covered directories for the user. There is at least one.
func (v *Volume) Dirs() (all []string) {
	for _, r := range v.Roots {
		all = append(all, r.Path)
	}
	if all = append(all, v.Followed...); len(all) == 0 {
		return []string{path.Dir(v.Place.Path)}
	}
	return all
}

// Covers reports whether a path leads into a covered directory.
func (v *Volume) Covers(p string) bool { return job.Within(p, v.Followed) || v.InRoots(p) }

// InRoots reports whether a path leads into a directory of Config.Dirs: by the name that it had at
// first, or where it was moved.
func (v *Volume) InRoots(p string) bool {
	if v.LogOnly {
		return false
	}
	for _, r := range v.Roots {
		if vfs.Below(p, r.Path) {
			return true
		}
	}
	locate := v.PathOfRoot
	if v.Found || v.Stands.Load() > 0 { // a playback may move them
		locate = vfs.PathOf
	}
	for _, r := range v.Roots {
		if now, err := locate(r.FD); err == nil && vfs.Below(p, now) {
			return true
		}
	}
	return false
}

// IsCache reports whether a file is in a cache or an MPI session directory below a covered one. It is rolled back
// without a conflict, whoever changed it; what that discards is set aside.
func (v *Volume) IsCache(name string) bool {
	return aside.IsCache(name) && !v.InRoots(name) || slices.ContainsFunc(v.Roots, func(r vfs.Dir) bool {
		rest, within := strings.CutPrefix(name, r.Path+"/")
		return within && aside.Disposable(rest)
	})
}

// Follow returns the path that a covered file has after its root was renamed.
func (v *Volume) Follow(p string) string {
	for _, r := range v.Roots {
		if !vfs.Below(p, r.Path) {
			continue
		}
		if now, err := vfs.PathOf(r.FD); err == nil && !vfs.IsRemoved(r.FD, now) && !vfs.Below(now, v.Place.Path) {
			return now + p[len(r.Path):]
		}
	}
	return p
}

// SawRemoval reports whether the covered directory at a path is known to be removed, and not just elsewhere.
func (v *Volume) SawRemoval(dir string) bool {
	return slices.ContainsFunc(v.Roots, func(r vfs.Dir) bool { return r.Path == dir && r.FD >= 0 && vfs.IsNameless(r.FD) })
}

// Reaches reports whether the job's descriptors in a mount may be of files of a volume.
func (v *Volume) Reaches(mount int) bool {
	if mount == v.Mount {
		return true
	}
	_, aliased := v.Aliases.Load(mount)
	return aliased
}
