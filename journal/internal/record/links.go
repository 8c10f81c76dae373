package record

import (
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// CountLinks returns how many hard links the journals of a job hold to an open file, such as /proc/123/fd/5. It
// may count too few while an epoch is being dropped, but never too many.
func CountLinks(c Config, open string) (n uint64) {
	fd, err := unix.Open(open, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer func() { _ = unix.Close(fd) }() // O_PATH
	var want, st unix.Stat_t
	if unix.Fstat(fd, &want) != nil {
		return 0
	}
	counted := map[uint64]bool{}
	for _, place := range c.AllPlaces() {
		if unix.Stat(place, &st) != nil || st.Dev != want.Dev || counted[st.Ino] {
			continue
		}
		counted[st.Ino] = true
		file := vfs.Dir{FD: fd, IDs: store.ReadIdentifier(unix.AT_FDCWD, place)}
		id, _, _ := file.Identify("")                                    // else no link has that name
		for _, dir := range []string{path.Join(place, "trash"), place} { // epochs move the other way
			names, _ := vfs.List(unix.AT_FDCWD, dir)
			for _, name := range names {
				if _, isEpoch := store.EpochNamed(name); (isEpoch || dir != place) &&
					unix.Lstat(path.Join(dir, name, store.Record(store.Files, id)), &st) == nil && st.Ino == want.Ino {
					n++
				}
			}
		}
	}
	return n
}

// findOtherName returns the classified spot of another name of an open file that has lost its own, or nil. Playback
// would not find that name in a followed tree.
func findOtherName(j *Recorder, unnamed *spot) *spot {
	var st unix.Stat_t
	if !j.Config.Follow || unix.Fstat(unnamed.Dir.FD, &st) != nil || st.Nlink <= CountLinks(j.Config, procfs.OwnFD(unnamed.Dir.FD)) {
		return nil
	}
	links := procfs.Links{Budget: procfs.SearchTime}
	name, _ := links.Find(&st, append([]string{path.Dir(unnamed.Path())}, j.Config.Dirs...)...)
	s, err := spotAt(unix.AT_FDCWD, name)
	if err != nil {
		return nil
	}
	if s.opened = st.Ino; j.classify(s) != nil || !s.followed && !s.uncovered {
		s.close()
		return nil
	}
	return s
}

// Removed returns a name for a file that a program removed and still has open: it is in a
// journal now, and will not stay there. "" for all other paths.
func Removed(path string) string {
	dir, in, found := strings.Cut(path, "/"+PlacePrefix)
	if !found {
		return ""
	}
	return filepath.Join(dir, filepath.Base(in))
}
