package identity

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/fileid"
)

// findApart returns those of the present mounts that are on a scratch directory of the epoch, and show a file system that the job
// knows as another device.
func findApart(root string, epoch *fileid.Record, now []fileid.Mount) (apart fileid.Mounts) {
	was, is := indexMounts(epoch.Mounts), indexMounts(now)
	for i := range epoch.Files {
		f := &epoch.Files[i]
		dev, mounted := is[string(f.Place)]
		differs := func(m fileid.Mount) bool {
			old, known := was[string(m.Point)]
			return known && m.Dev == dev && is[string(m.Point)] == dev && old != f.Dev && string(m.Point) != string(f.Place)
		}
		listed := func(m fileid.Mount) bool { return m.Dev == f.Dev } // not so on btrfs, whose subvolumes have numbers of their own
		if mounted && slices.ContainsFunc(epoch.Mounts, listed) && slices.ContainsFunc(now, differs) {
			if id := findMount(root, f); id != 0 {
				apart = append(apart, id)
			}
		}
	}
	return apart
}

// findMount returns the id of a file's mount; 0 before Linux 5.8, or if the file is gone.
func findMount(root string, f *fileid.File) uint64 {
	path, flags := string(f.Place)+string(f.Mapped), unix.AT_SYMLINK_NOFOLLOW
	if f.Link != "" {
		path, flags = "/proc/"+f.Link, 0
	}
	var st unix.Statx_t
	_ = unix.Statx(unix.AT_FDCWD, root+path, flags, unix.STATX_MNT_ID, &st)
	return st.Mnt_id
}

func qualifyFile(apart fileid.Mounts, root string, f *fileid.File, dev uint64) uint64 {
	if len(apart) == 0 {
		return dev
	}
	return apart.Qualify(dev, findMount(root, f))
}

func qualifyMounts(apart fileid.Mounts, all []fileid.Mount) {
	for i, m := range all {
		all[i].Dev = apart.Qualify(m.Dev, m.ID)
	}
}
