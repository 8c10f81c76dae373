package journal

import (
	"cmp"
	"errors"
	"strings"

	"golang.org/x/sys/unix"
)

// errMoved says that a name leads elsewhere than it did when it was looked up.
var errMoved = errors.New("the name leads elsewhere now")

// dirEntry is a name in a directory, and the file that was found there. An open file without a known name has an
// empty name, and the file as its directory.
type dirEntry struct {
	dir  folder
	name string
	file file
}

// find sets the file from this node's cache, which does not make a file server flush the file.
func (s *dirEntry) find() (err error) {
	s.file, err = s.dir.stat(s.name, unix.AT_STATX_DONT_SYNC)
	return err
}

// path returns the path of the name, or of the open file.
func (s *dirEntry) path() string {
	if s.name == "" {
		return s.dir.path
	}
	return strings.TrimSuffix(s.dir.path, "/") + "/" + s.name
}

// pin returns a descriptor (O_PATH) of the file that was found, which a rename cannot take away.
//
// Expected errors: errMoved; those of the file system.
func (s *dirEntry) pin() (folder, error) {
	flags := unix.O_PATH | unix.O_CLOEXEC
	if s.name != "" {
		flags |= unix.O_NOFOLLOW
	}
	fd, err := unix.Open(in(s.dir.fd, s.name), flags, 0)
	if vanished(err) {
		err = errMoved
	}
	if err != nil {
		return folder{fd: -1}, err
	}
	d := folder{fd: fd, ids: s.dir.ids}
	if d.id, _, err = d.identify(""); err == nil && d.id != s.file.id {
		err = errMoved
	}
	if err != nil {
		d.close()
	}
	return d, err
}

// eachEntry calls do for the names in the directory that an entry leads to, unless that is a mount point.
func eachEntry(s *dirEntry, do func(entry dirEntry) error) error {
	if !s.file.is(unix.S_IFDIR) || s.file.mount != s.dir.mount {
		return nil
	}
	d, err := s.dir.open(s.name)
	if err != nil {
		return err
	}
	defer d.close()
	all, err := list(d.fd, "")
	for _, name := range all {
		entry := dirEntry{dir: d, name: name}
		if err == nil {
			err = entry.find()
		}
		if err == nil && entry.file.id != nothing {
			err = do(entry)
		}
	}
	return err
}

// openParent opens the directory part of a path. It follows no link of /proc, as those lead elsewhere for each process.
func openParent(dir int, parent string) (folder, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC
	fd, err := unix.Openat2(dir, cmp.Or(parent, "."), &unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_NO_MAGICLINKS})
	if err != nil {
		return folder{fd: -1}, err
	}
	return identifier(nil).folder(fd)
}
