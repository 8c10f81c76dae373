package store

import (
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Removing a link changes the ctime of its file, which tar and git take for a change of its contents. So the link to a
// file that still has a name of its own stays in the trash when its epoch goes. It takes no room.

// ListHolders returns the directories of the place that have links to the job's files.
func (v *Volume) ListHolders() (dirs []string) {
	all, _ := v.Epochs() // then there are none
	for _, e := range all {
		dirs = append(dirs, path.Join(EpochName(e), Files))
	}
	return append(dirs, v.listTrashed()...) // second, as epochs move there
}

func (v *Volume) listTrashed() []string {
	dirs, _ := vfs.List(v.Place.FD, "trash") // then there are none
	for i, name := range dirs {
		dirs[i] = path.Join("trash", name, Files)
	}
	return dirs
}

// Holds counts the names that a file has in the journals.
func (v *Volume) Holds(id vfs.ID) (n int) {
	for _, dir := range v.ListHolders() {
		if got, _, err := v.Place.Identify(path.Join(dir, string(id))); err == nil && got == id {
			n++
		}
	}
	return n
}

// ReleaseFromTrash removes the links to a file that obsolete epochs have left.
func (v *Volume) ReleaseFromTrash(id vfs.ID) {
	for _, dir := range v.listTrashed() {
		_ = unix.Unlinkat(v.Place.FD, path.Join(dir, string(id)), 0) // most have none
	}
}

// SweepTrash removes an entry of the trash, except for the links to files that are still in use. The next sweep finds
// what it has left.
func (v *Volume) SweepTrash(name string) {
	dir := path.Join("trash", name)
	links, _ := vfs.List(v.Place.FD, path.Join(dir, Files)) // it is no epoch
	kept := slices.DeleteFunc(links, func(id string) bool {
		link := path.Join(dir, Files, id)
		f, err := vfs.Look(v.Place.FD, link)
		return (err != nil || f.Last() || int(f.Stat.Nlink) <= v.Holds(vfs.ID(id))) && v.Disk.RemoveAll(v.Place.FD, link) == nil
	})
	if len(kept) == 0 {
		_ = v.Disk.RemoveAll(v.Place.FD, dir)
		return
	}
	others, _ := vfs.List(v.Place.FD, dir) // another node has swept it
	for _, other := range others {
		if other != Files {
			_ = v.Disk.RemoveAll(v.Place.FD, path.Join(dir, other))
		}
	}
}
