package journal

import (
	"math"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// The calls that tests make, beside those of an Actor.

const (
	OutsideReplace = record.OutsideChange(outside.OpReplace) // empty the file, or put a new one at the name
	OutsideRemove  = record.OutsideChange(outside.OpRemove)
	OutsideMove    = record.OutsideChange(outside.OpMove)
)

// pathAt is the name for calls that take no directory.
func pathAt(a At) string {
	if a.Dir == unix.AT_FDCWD || a.Name == "" || a.Name[0] == '/' {
		return a.Name
	}
	return procfs.OwnFD(a.Dir) + "/" + a.Name
}

// Mknod is mknodat(2).
func (j *Journal) Mknod(at At, mode uint32, dev int) error {
	kind, valid := call.NodeKind(mode)
	return j.makeName(at, kind, valid, func() error { return unix.Mknodat(at.Dir, at.Name, mode, dev) })
}

// Truncate is truncate(2). Files behind descriptors: see NoteFile.
func (j *Journal) Truncate(at At, size int64) error {
	in := call.Intent{Op: call.Overwrite, Name: callName(at), Follow: true, From: size}
	return j.byName(in, size >= 0, func() error { return unix.Truncate(pathAt(at), size) })
}

// Utimes is utimensat(2): the times of last access and change, nil for now.
func (j *Journal) Utimes(at At, times []unix.Timespec, flags int) error {
	return j.onFile(call.Times, at, flags, func() error { return unix.UtimesNanoAt(at.Dir, at.Name, times, flags) })
}

// Setxattr is setxattr(2), and with AT_SYMLINK_NOFOLLOW in atFlags lsetxattr(2). Access
// control lists are attributes, too.
func (j *Journal) Setxattr(at At, name string, value []byte, flags, atFlags int) error {
	set := unix.Setxattr
	if atFlags&unix.AT_SYMLINK_NOFOLLOW != 0 {
		set = unix.Lsetxattr
	}
	return j.onFile(call.Permissions, at, atFlags, func() error { return set(pathAt(at), name, value, flags) })
}

// Change is what a program is about to do by itself.
type Change int

// The kinds of change. If in doubt, note the one further down the list.
const (
	Attributes Change = iota // mode, owner, times, extended attributes; what is added at a file's end
	Naming                   // make a name that is free, or move a file away from it
	Contents                 // change what is in a file, or cut it
	Removal                  // take a name from a file, or put another file there
)

// Note records the state of a name and its file, for a change that the caller makes itself or lets
// the program make: bind(2) creates a name, too. Symbolic links are followed for changes to a file,
// but not for changes to names. Another process may come between the record and the change, so
// prefer the call's own method where Journal has one.
//
// Expected errors: ErrOutside, and those of a look-up.
func (j *Journal) Note(at At, c Change) error {
	if at.Name == "" {
		return record.ErrOutside
	}
	return j.note(callName(at), c)
}

// NoteFile records the state of the file behind a descriptor, for a call on the descriptor that the
// program makes itself: ftruncate, fallocate, fchmod, fchown, futimens, fsetxattr.
func (j *Journal) NoteFile(fd int, c Change) error {
	return j.note(call.Name{Dir: fd}, c)
}

func (j *Journal) note(n call.Name, c Change) (err error) {
	follow := c == Attributes || c == Contents
	intents := []call.Intent{{Op: call.Permissions}, {Op: call.Overwrite, From: math.MaxInt64}}
	switch c {
	case Contents:
		intents[1].From = 0
	case Removal:
		intents = append(intents, call.Intent{Op: call.Unlink})
	case Attributes, Naming:
	}
	for _, in := range intents {
		if in.Name, in.Follow, in.Unsure = n, follow, true; err == nil {
			err = j.do(&self{}, in, func(call.Result) error { return nil })
		}
	}
	return err
}

// OpenOutside follows an Open of a regular file that has returned ErrOutside; name is as for NoteOutside.
// With announce, it opens the file.
//
// Expected errors: ErrOutside, when the program is to make the call itself; those of openat(2).
func (j *Journal) OpenOutside(at At, name string, flags int, mode uint32, announce bool) (int, error) {
	defer j.Share()()
	if !j.LogChange(name, outside.Change{Op: outside.OpOpen, Flags: flags}) || !announce && !call.Exclusive(flags) {
		return -1, record.ErrOutside
	}
	return openFile(at.Dir, at.Name, flags, mode)
}

// MakeOutside follows a Symlink or Mknod that has returned ErrOutside, and makes the call. name is as for NoteOutside.
//
// Expected errors: ErrOutside, when the program is to make the call itself; those of call.
func (j *Journal) MakeOutside(name string, call func() error) error {
	if !j.LogsOutside(name) {
		return record.ErrOutside
	}
	if _, err := os.Lstat(name); vfs.Absent(err) {
		j.NoteOutside(name, record.OutsideChange(outside.OpMade))
	}
	return call()
}

// MkdirOutside is MakeOutside for Mkdir.
func (j *Journal) MkdirOutside(at At, name string, mode uint32) error {
	f, _ := vfs.Look(at.Dir, at.Name) // else it is of no kind
	release := j.Share()
	reused := j.LogsOutside(name) && f.Is(unix.S_IFDIR) && j.TakeLeftover(f.ID, func() bool { return true })
	if release(); reused {
		return nil
	}
	return j.MakeOutside(name, func() error { return unix.Mkdirat(at.Dir, at.Name, mode) })
}
