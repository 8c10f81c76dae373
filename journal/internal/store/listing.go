package store

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Others work in followed trees, too, and rely on a directory's time to reveal their changes. So playback restores that
// time only if the directory has its old entries again. Its record in samples is their checksum.

// SumEntries returns that checksum for an entry with the status f; "" if it gets none.
func (v *Volume) SumEntries(s *vfs.Entry, f vfs.File) string {
	if !f.Is(unix.S_IFDIR) || v.Format < 3 || int(f.Stat.Uid) != os.Geteuid() || v.InRoots(s.Path()) || !v.Covers(s.Path()) {
		return ""
	}
	sum := vfs.ReadListing(s.Dir.FD, s.Name).Sum()
	if now, err := s.Dir.Stat(s.Name, unix.AT_STATX_FORCE_SYNC); err != nil || now.ID != f.ID || now.Ctime() != f.Ctime() {
		return ""
	}
	return sum
}

// HasOldEntries reports whether the directory id, which has a name in d, is known to have the entries of its record.
// A recreated file counts as the file that it replaces.
func (x *Index) HasOldEntries(d vfs.Dir, name string, id vfs.ID) bool {
	sum, ok, _ := x.e.Table.Get(Record(Samples, id)) // then it is not known
	if !ok {
		return false
	}
	entries := vfs.ReadListing(d.FD, name)
	for entry, ino := range entries {
		want := x.Now(x.Names[id][entry])
		if a, old := x.Inodes[want]; old && a.Ino != ino {
			if f, err := d.Look(name + "/" + entry); err == nil && f.ID == want {
				entries[entry] = a.Ino
			}
		}
	}
	return entries.Sum() == sum
}
