package journal

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// diskVolumes are all volumes of a job. The first one has the records that concern the whole job.
type diskVolumes []*diskVolume

// concerns reports whether a path leads into a directory of Config.Dirs, or into a journal.
func (all diskVolumes) concerns(p string) bool {
	return slices.ContainsFunc(all, func(v *diskVolume) bool { return v.inRoots(p) || below(p, v.place.path) })
}

// inOtherMount reports whether no directory of Config.Dirs is on the mount of a file.
func (all diskVolumes) inOtherMount(name string) bool {
	_, mount, err := identify(unix.AT_FDCWD, name)
	for _, v := range all {
		if v.mount == mount && len(v.roots) > 0 && !v.logOnly {
			return false
		}
	}
	return err == nil && mount != 0
}

// dirs names the covered directories for the user. There is at least one.
func (v *diskVolume) dirs() (all []string) {
	for _, r := range v.roots {
		all = append(all, r.path)
	}
	if all = append(all, v.followed...); len(all) == 0 {
		return []string{path.Dir(v.place.path)}
	}
	return all
}

// covers reports whether a path leads into a covered directory.
func (v *diskVolume) covers(p string) bool { return job.Within(p, v.followed) || v.inRoots(p) }

// inRoots reports whether a path leads into a directory of Config.Dirs: by the name that it had at
// first, or where it was moved.
func (v *diskVolume) inRoots(p string) bool {
	if v.logOnly {
		return false
	}
	for _, r := range v.roots {
		if below(p, r.path) {
			return true
		}
	}
	locate := v.pathOfRoot
	if v.found || v.stands.Load() > 0 { // a playback may move them
		locate = pathOf
	}
	for _, r := range v.roots {
		if now, err := locate(r.fd); err == nil && below(p, now) {
			return true
		}
	}
	return false
}

// isCache reports whether a file is in a cache or an MPI session directory below a covered one. It is rolled back
// without a conflict, whoever changed it; what that discards is set aside.
func (v *diskVolume) isCache(name string) bool {
	return aside.IsCache(name) && !v.inRoots(name) || slices.ContainsFunc(v.roots, func(r folder) bool {
		rest, within := strings.CutPrefix(name, r.path+"/")
		return within && aside.Disposable(rest)
	})
}

// follow returns the path that a covered file has after its root was renamed.
func (v *diskVolume) follow(p string) string {
	for _, r := range v.roots {
		if !below(p, r.path) {
			continue
		}
		if now, err := pathOf(r.fd); err == nil && !isRemoved(r.fd, now) && !below(now, v.place.path) {
			return now + p[len(r.path):]
		}
	}
	return p
}

// sawRemoval reports whether the covered directory at a path is known to be removed, and not just elsewhere.
func (v *diskVolume) sawRemoval(dir string) bool {
	return slices.ContainsFunc(v.roots, func(r folder) bool { return r.path == dir && r.fd >= 0 && isNameless(r.fd) })
}

// reaches reports whether the job's descriptors in a mount may be of files of a volume.
func (v *diskVolume) reaches(mount int) bool {
	if mount == v.mount {
		return true
	}
	_, aliased := v.aliases.Load(mount)
	return aliased
}

// isResult leaves out the hidden files of followed trees: those are settings and histories, which all of a user's jobs rewrite.
func (v *diskVolume) isResult(name string) bool {
	return v.inRoots(name) || slices.ContainsFunc(v.followed, func(root string) bool {
		return below(name, root) && !strings.Contains(name[len(root):], "/.")
	})
}
