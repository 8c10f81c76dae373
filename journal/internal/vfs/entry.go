package vfs

import (
	"cmp"
	"errors"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrMoved says that a name leads elsewhere than it did when it was looked up.
var ErrMoved = errors.New("the name leads elsewhere now")

// Entry is a name in a directory, and the file that was found there. An open file without a known name has an
// empty name, and the file as its directory.
type Entry struct {
	Dir  Dir
	Name string
	File File
}

// Find sets the file from this node's cache, which does not make a file server flush the file.
func (s *Entry) Find() (err error) {
	s.File, err = s.Dir.Stat(s.Name, unix.AT_STATX_DONT_SYNC)
	return err
}

// Path returns the path of the name, or of the open file.
func (s *Entry) Path() string {
	if s.Name == "" {
		return s.Dir.Path
	}
	return strings.TrimSuffix(s.Dir.Path, "/") + "/" + s.Name
}

// Pin returns a descriptor (O_PATH) of the file that was found, which a rename cannot take away.
//
// Expected errors: ErrMoved; those of the file system.
func (s *Entry) Pin() (Dir, error) {
	flags := unix.O_PATH | unix.O_CLOEXEC
	if s.Name != "" {
		flags |= unix.O_NOFOLLOW
	}
	fd, err := unix.Open(PathIn(s.Dir.FD, s.Name), flags, 0)
	if Vanished(err) {
		err = ErrMoved
	}
	if err != nil {
		return Dir{FD: -1}, err
	}
	d := Dir{FD: fd, IDs: s.Dir.IDs}
	if d.ID, _, err = d.Identify(""); err == nil && d.ID != s.File.ID {
		err = ErrMoved
	}
	if err != nil {
		d.Close()
	}
	return d, err
}

// EachEntry calls do for the names in the directory that an entry leads to, unless that is a mount point.
func EachEntry(s *Entry, do func(entry Entry) error) error {
	if !s.File.Is(unix.S_IFDIR) || s.File.Mount != s.Dir.Mount {
		return nil
	}
	d, err := s.Dir.Open(s.Name)
	if err != nil {
		return err
	}
	defer d.Close()
	all, err := List(d.FD, "")
	for _, name := range all {
		entry := Entry{Dir: d, Name: name}
		if err == nil {
			err = entry.Find()
		}
		if err == nil && entry.File.ID != Nothing {
			err = do(entry)
		}
	}
	return err
}

// OpenParent opens the directory part of a path. It follows no link of /proc, as those lead elsewhere for each process.
func OpenParent(dir int, parent string) (Dir, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC
	fd, err := unix.Openat2(dir, cmp.Or(parent, "."), &unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_NO_MAGICLINKS})
	if err != nil {
		return Dir{FD: -1}, err
	}
	return Identifier(nil).dir(fd)
}
