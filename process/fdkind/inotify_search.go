package fdkind

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// findWatched finds the files of all watches.
func findWatched(t *Inventory) error {
	x := &watchFinder{sys: t.Sys, root: t.Tree(t.Procs[0].PID), left: map[procfs.WatchedFile]bool{}, found: map[procfs.WatchedFile]watchedAt{}}
	for i := range t.Committed {
		for _, w := range t.Committed[i].Watches {
			x.names = append(x.names, w.Path)
		}
	}
	t.watched = x.found
	for _, d := range t.Descs {
		for _, w := range d.Holders[0].Info.Watches {
			if at, ok := t.History.sought.again(w.File, x.root); ok {
				x.found[w.File] = at
			} else {
				x.left[w.File] = true
			}
		}
	}
	var open []watchedAt
	for _, d := range t.Descs {
		if o := d.Holders[0]; d.Kind == image.FDFile {
			path := o.Link
			if o.Stat.Nlink == 0 {
				path = strings.TrimSuffix(path, DeletedSuffix)
			}
			open = append(open, watchedAt{path: path, desc: d.Num, link: o.Path()})
			x.names = append(x.names, path)
		}
	}
	if err := x.find(open, t.Procs, t.History.sought.missed); err != nil {
		return err
	}
	for file, at := range x.found {
		if at.look() != nil { // it is being moved: treat it as not found
			delete(x.found, file)
			continue
		}
		x.found[file] = at
	}
	t.History.sought.at, t.History.sought.missed = x.found, x.left
	return nil
}

// sought caches the result of the last search for watched files, even from a refused checkpoint, so
// that the same search does not delay a job every time.
type sought struct {
	at     map[procfs.WatchedFile]watchedAt
	missed map[procfs.WatchedFile]bool
}

// again returns the previous location of a watched file if it is still there. The file has existed all
// along, so no other file can have had its device and inode numbers.
func (s *sought) again(file procfs.WatchedFile, root string) (watchedAt, bool) {
	was, ok := s.at[file]
	if !ok || was.desc != 0 {
		return was, false
	}
	now := watchedAt{path: was.path, link: root + was.path}
	return now, now.look() == nil && now.is.Dev == was.is.Dev && now.is.Ino == was.is.Ino
}

var errHidden = errors.New("the kernel does not tell whether a watch is to end after one event: that takes Linux 5.19")

// watchFinder finds the paths of watched files. The kernel reports only inode, device and handle of
// each. It reports the same for files that we watch ourselves by path, so a comparison never yields the
// path of another file.
type watchFinder struct {
	sys   *kernel.Sys
	root  string   // the tree of the processes, as we see it
	names []string // paths in it that are related to the processes
	left  map[procfs.WatchedFile]bool
	found map[procfs.WatchedFile]watchedAt
	fresh []string // paths of what was found since they were searched
}

// watchedAt is the location of a watched file.
type watchedAt struct {
	path string // in the tree of the processes
	desc int    // a description of it; 0: none, and link is no link
	link string // path by which we reach it
	is   *unix.Stat_t
}

// look stats the file, once.
func (at *watchedAt) look() error {
	if at.is != nil {
		return nil
	}
	at.is = &unix.Stat_t{}
	if at.desc != 0 {
		return unix.Stat(at.link, at.is)
	}
	return unix.Lstat(at.link, at.is)
}

// find tries the cheapest methods first. open lists the files that the processes have open, missed the
// files that an earlier search did not find.
func (x *watchFinder) find(open []watchedAt, procs []*Process, missed map[procfs.WatchedFile]bool) error {
	if err := errors.Join(x.try(open), x.tryPaths(x.names)); err != nil || len(x.left) == 0 {
		return err
	}
	for _, q := range procs {
		x.namesOf(q.PID)
	}
	seen := map[string]bool{"/": true, ".": true}
	var dirs []string
	for _, path := range x.names {
		for path = filepath.Dir(path); !seen[path]; path = filepath.Dir(path) {
			seen[path] = true
			dirs = append(dirs, path)
		}
	}
	x.names = append(x.names, append(dirs, "/")...)
	if err := x.tryPaths(x.names); err != nil {
		return err
	}
	if err := x.tryPaths(x.byHandle(procs[0].PID)); err != nil {
		return err
	}
	for file := range x.left {
		if !missed[file] {
			return x.search()
		}
	}
	return nil
}

// namesOf adds the paths related to a process: its working directory, the paths in its arguments, and
// its shared mappings (which excludes programs and libraries).
func (x *watchFinder) namesOf(pid int) {
	cwd, err := os.Readlink(procfs.Path(pid, "cwd"))
	if err != nil {
		return // what is not found is refused
	}
	x.names = append(x.names, cwd)
	if args, err := os.ReadFile(procfs.Path(pid, "cmdline")); err == nil {
		for _, arg := range strings.Split(string(args), "\x00") {
			if _, value, ok := strings.Cut(arg, "="); ok && strings.HasPrefix(arg, "-") {
				arg = value
			}
			at := x.root + arg
			if !filepath.IsAbs(arg) {
				at = procfs.Path(pid, "cwd/") + arg
			}
			if path, ok := x.real(at); ok && arg != "" {
				x.names = append(x.names, path)
			}
		}
	}
	if maps, err := procfs.Maps(pid); err == nil {
		for i := range maps {
			if path := maps[i].Path; maps[i].Shared && filepath.IsAbs(path) && (i == 0 || path != maps[i-1].Path) {
				x.names = append(x.names, path)
			}
		}
	}
}

// real resolves at, a path as we see it, to a path without symbolic links.
func (x *watchFinder) real(at string) (string, bool) {
	fd, err := unix.Open(at, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", false
	}
	defer func() { _ = unix.Close(fd) }() // nothing is read through it
	path, err := os.Readlink(procfs.OwnFD(fd))
	return path, err == nil
}

func (x *watchFinder) tryPaths(paths []string) error {
	list := make([]watchedAt, len(paths))
	for i, path := range paths {
		list[i] = watchedAt{path: path, link: x.root + path}
	}
	return x.try(list)
}

// try finds out which of the files are watched.
func (x *watchFinder) try(list []watchedAt) (err error) {
	if len(x.left) == 0 || len(list) == 0 {
		return nil
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return fmt.Errorf("look for watched files: more instances of inotify than fs.inotify.max_user_instances permits: %w", err)
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	at := map[int]watchedAt{}
	for _, p := range list {
		mask := uint32(unix.IN_UNMOUNT | unix.IN_EXCL_UNLINK)
		if p.desc == 0 {
			mask |= unix.IN_DONT_FOLLOW
		}
		wd, err := unix.InotifyAddWatch(fd, p.link, mask)
		if errors.Is(err, unix.ENOSPC) {
			return fmt.Errorf("look for watched files: more watches than fs.inotify.max_user_watches permits: %w", err)
		}
		if _, seen := at[wd]; err == nil && !seen {
			at[wd] = p
		}
	}
	info, err := procfs.ReadFDInfo(procfs.Self, fd)
	if err != nil {
		return err
	}
	for _, w := range info.Watches {
		if w.Mask&unix.IN_EXCL_UNLINK == 0 || kernel.InotifyFlags.Disabled() {
			return errHidden
		}
		if x.left[w.File] {
			delete(x.left, w.File)
			x.found[w.File] = at[w.WD]
			x.fresh = append(x.fresh, at[w.WD].path)
		}
	}
	return nil
}

// byHandle has the kernel open the remaining files by their handles, which only root may do.
func (x *watchFinder) byHandle(pid int) []string {
	mounts, err := procfs.Mounts(pid)
	if err != nil || len(x.left) == 0 {
		return nil
	}
	var out []string
	for _, m := range mounts {
		var files []procfs.WatchedFile
		for file := range x.left {
			if file.Dev == m.Major<<20|m.Minor && file.Handle != "" {
				files = append(files, file)
			}
		}
		if len(files) == 0 {
			continue
		}
		mount, err := unix.Open(x.root+m.Point, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			continue
		}
		for _, file := range files {
			fd, err := x.sys.OpenHandle(mount, file.HandleType, file.Handle)
			if errors.Is(err, unix.EPERM) {
				break
			}
			if err != nil {
				continue
			}
			if path, err := os.Readlink(procfs.OwnFD(fd)); err == nil {
				out = append(out, path)
			}
			_ = unix.Close(fd) // nothing is read through it
		}
		_ = unix.Close(mount) // likewise
	}
	return out
}

// Limits of the directory search, which runs while the processes are frozen, once for each watch.
const (
	searchMost = 10000 // entries below watched directories, and as many elsewhere
	searchStep = 200   // that are tried together
)

// search looks below watched directories first, because many programs watch a whole tree, and then in
// and below all other directories in x.names.
func (x *watchFinder) search() error {
	near, far := &area{left: searchMost}, &area{left: searchMost, dirs: x.names}
	seen := map[string]bool{}
	var batch []string
	for len(x.left) > 0 {
		near.dirs = append(near.dirs, x.fresh...)
		x.fresh = nil
		from := near
		if near.empty() {
			if len(batch) >= searchStep || len(batch) > 0 && (near.used || far.empty()) {
				if err := x.tryPaths(batch); err != nil {
					return err
				}
				batch, near.used = nil, false
				continue
			}
			from = far
		}
		if from.empty() {
			return nil
		}
		dir := from.dirs[0]
		from.dirs, from.used = from.dirs[1:], true
		if seen[dir] || slices.ContainsFunc([]string{"/proc", "/sys", "/dev"}, func(p string) bool { return dir == p || strings.HasPrefix(dir, p+"/") }) {
			continue
		}
		seen[dir] = true
		for _, e := range x.entries(dir, from.left) {
			path := filepath.Join(dir, e.Name())
			batch = append(batch, path)
			if e.IsDir() {
				from.dirs = append(from.dirs, path)
			}
			from.left--
		}
	}
	return nil
}

// area is a part of the file tree that is searched, the nearest directories first.
type area struct {
	dirs []string
	left int  // entries that may still be looked at
	used bool // since entries were tried
}

func (a *area) empty() bool { return len(a.dirs) == 0 || a.left <= 0 }

// entries lists at most n entries of a directory; none if dir is not a directory or we may not read it.
func (x *watchFinder) entries(dir string, n int) []os.DirEntry {
	fd, err := image.OpenPath(x.root, dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	f := os.NewFile(uintptr(fd), dir)
	defer f.Close()         //nolint:errcheck // read only
	list, _ := f.ReadDir(n) //nolint:errcheck // what is not found is refused
	return list
}
