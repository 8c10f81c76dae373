package process

import (
	"maps"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/finddir"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// IdentifyDirs returns image.Manifest.Dirs for processes with the given working directories in the tree
// root. Directories that cannot be identified are left out.
func IdentifyDirs(root string, working []string) (all []image.MappedFile) {
	paths := map[string]bool{}
	for _, dir := range working {
		for ; !paths[dir]; dir = filepath.Dir(dir) {
			paths[dir] = true
		}
	}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		var st unix.Stat_t
		if birth, err := image.Birth(root + path); err == nil && birth != "" && unix.Stat(root+path, &st) == nil {
			all = append(all, image.MappedFile{Path: path, Dev: st.Dev, Ino: st.Ino, Birth: birth})
		}
	}
	return all
}

// FollowDirs returns m with the paths that its files have in the tree root after directories of m.Dirs were
// renamed or moved, which running processes do not notice; m itself if none was. notes name them. pending,
// which may be nil, reports the names that are about to be rolled back.
func FollowDirs(root string, m *image.Manifest, pending func(path string) bool) (_ *image.Manifest, notes []job.Note) {
	found := map[string]bool{}
	for i := range len(m.Dirs) {
		dir := m.Dirs[i]
		is := func(path string) bool { // device numbers of network file systems differ between nodes
			var st unix.Stat_t
			if unix.Lstat(path, &st) != nil || st.Ino != dir.Ino {
				return false
			}
			birth, err := image.Birth(path)
			return err == nil && birth == dir.Birth
		}
		found[dir.Path] = is(root + dir.Path)
		// Below another parent this is another machine's file tree.
		if found[dir.Path] || !found[filepath.Dir(dir.Path)] || isMountPoint(root+dir.Path) || pending != nil && pending(dir.Path) {
			continue
		}
		if now := finddir.Near(root, dir.Path, is); now != "" {
			m, found[now] = m.Renamed(dir.Path, now), true
			notes = append(notes, job.Notef(job.NoteInfo, "%s was renamed to %s; the job resumes there", dir.Path, now))
		}
	}
	return m, notes
}

func isMountPoint(path string) bool {
	own, err := kernel.MountID(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW)
	above, failed := kernel.MountID(unix.AT_FDCWD, filepath.Dir(path), 0)
	return err == nil && failed == nil && own != above
}
