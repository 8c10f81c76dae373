package journal

import (
	"path"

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
	for _, place := range c.allPlaces() {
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

// SharedDir returns a path for a directory that all nodes of a job see, and that is removed with its journals;
// "" if it has no journal. Files in that directory count as deleted.
func SharedDir(c Config) string {
	for _, place := range c.places() {
		if unix.Access(place, unix.W_OK) == nil {
			return path.Join(place, store.Files)
		}
	}
	return ""
}

// findOtherName returns the classified spot of another name of an open file that has lost its own, or nil. Playback
// would not find that name in a followed tree.
func findOtherName(j *Journal, unnamed *spot) *spot {
	var st unix.Stat_t
	if !j.cfg.Follow || unix.Fstat(unnamed.Dir.FD, &st) != nil || st.Nlink <= CountLinks(j.cfg, procfs.OwnFD(unnamed.Dir.FD)) {
		return nil
	}
	links := procfs.Links{Budget: procfs.SearchTime}
	name, _ := links.Find(&st, append([]string{path.Dir(unnamed.Path())}, j.cfg.Dirs...)...)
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
