package journal

import (
	"path"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// self is the call.Caller of the methods that make a call in this process.
type self struct {
	trusts, announces bool
	opened            []int
}

func (c *self) Open(n call.Name) (call.Name, error) { return n, nil }

func (c *self) Trusts() bool       { return c.trusts }
func (c *self) Commit() bool       { return c.trusts }
func (c *self) Watches(int64) bool { return c.announces }

func (c *self) open(dir int, name string, flags int) (int, error) {
	fd, err := unix.Openat(dir, name, flags|unix.O_PATH|unix.O_CLOEXEC, 0)
	if err == nil {
		c.opened = append(c.opened, fd)
	}
	return fd, err
}

func (c *self) Resolve(n call.Name, follow bool) (_ call.Name, err error) {
	const maxLinks = 40 // path_resolution(7)
	for range maxLinks {
		parent, last := path.Split(strings.TrimRight(n.Path, "/"))
		rest := n.Path[len(parent):]
		if n.Dir, err = c.open(n.Dir, parent+".", unix.O_DIRECTORY); err != nil {
			return n, err
		}
		target, err := vfs.ReadLink(n.Dir, last)
		if isProc, _ := vfs.PathOf(n.Dir); last == "" || last == "." || last == ".." || follow && strings.HasPrefix(isProc, "/proc/") {
			n.Dir, err = c.open(n.Dir, rest, 0)
			return call.Name{Dir: n.Dir}, err
		}
		if n.Path = rest; err != nil || !follow {
			return n, nil //nolint:nilerr // it is no link
		}
		n.Path = target + rest[len(last):]
	}
	return n, unix.ELOOP
}

func callName(a At) call.Name { return call.Name{Dir: a.Dir, Path: a.Name} }

// do records a call and makes it, if it concerns a covered file.
func (j *Journal) do(c *self, in call.Intent, make func(call.Result) error) error {
	defer func() {
		for _, fd := range c.opened {
			unix.Close(fd)
		}
	}()
	in.Caller = c
	res, err := j.PrepareCovered(in)
	defer res.Finish()
	switch {
	case err != nil:
		return err
	case res.Answered && res.Errno != 0:
		return res.Errno
	case res.Answered:
		return nil
	case !res.Covered:
		return record.ErrOutside
	}
	return make(res)
}

// byName is do for a call that takes paths, and is valid apart from them.
func (j *Journal) byName(in call.Intent, valid bool, make func() error) error {
	for _, n := range []call.Name{in.Name, in.To} {
		valid = valid && len(n.Path) < unix.PathMax
	}
	if !valid || in.Name.Path == "" || in.To.Path == "" && (in.Op == call.Rename || in.Op == call.Link) {
		return make()
	}
	return j.do(&self{trusts: true}, in, func(call.Result) error { return make() })
}

// Open is openat(2). The descriptor is close-on-exec, but its flags do not show that.
//
// It returns ErrOutside for directories, devices, FIFOs without O_NONBLOCK, and for calls that
// change nothing.
func (j *Journal) Open(at At, flags int, mode uint32) (int, error) {
	return j.open(at, flags, mode, new(bool))
}

// OpenAnnounced is Open for a caller that can announce changes made through the descriptor, so that
// a large file need not be copied. If announce is true, the caller must pass every change to
// NoteWrite before it is made, until it calls NoteUnannounced.
func (j *Journal) OpenAnnounced(at At, flags int, mode uint32) (fd int, announce bool, err error) {
	announce = true
	fd, err = j.open(at, flags, mode, &announce)
	return fd, announce, err
}

// open clears announce where announcing gains nothing.
func (j *Journal) open(at At, flags int, mode uint32, announce *bool) (int, error) {
	in := call.Intent{Op: call.Open, Name: callName(at), Flags: flags, Follow: call.Follows(flags)}
	var st unix.Stat_t
	special := in.Follow && unix.Fstatat(at.Dir, at.Name, &st, 0) == nil && st.Mode&unix.S_IFMT != unix.S_IFREG
	mayBlock := special && st.Mode&unix.S_IFMT != unix.S_IFSOCK && (st.Mode&unix.S_IFMT != unix.S_IFIFO || flags&unix.O_NONBLOCK == 0)
	if !call.Changes(flags) || mayBlock || at.Name == "" || len(at.Name) >= unix.PathMax {
		return -1, record.ErrOutside
	}
	fd := -1
	err := j.do(&self{trusts: true, announces: *announce}, in, func(res call.Result) (err error) {
		if res.Reopens {
			flags &^= unix.O_EXCL
		}
		fd, err = openFile(at.Dir, at.Name, flags, mode)
		return err
	})
	*announce = *announce && err == nil && !special && j.NeedsBlocks(fd) // a new file may be large at the next epoch
	return fd, err
}

// openFile opens a file for the program. O_CLOEXEC would show in its flags.
func openFile(dir int, name string, flags int, mode uint32) (int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := unix.Openat(dir, name, flags&^unix.O_CLOEXEC, mode)
	if err == nil {
		unix.CloseOnExec(fd)
	}
	return fd, err
}

func (j *Journal) makeName(at At, kind uint32, valid bool, make func() error) error {
	return j.byName(call.Intent{Op: call.Make, Name: callName(at), Flags: int(kind)}, valid, make)
}

// Mkdir is mkdirat(2).
func (j *Journal) Mkdir(at At, mode uint32) error {
	return j.makeName(at, unix.S_IFDIR, true, func() error { return unix.Mkdirat(at.Dir, at.Name, mode) })
}

// Symlink is symlinkat(2).
func (j *Journal) Symlink(target string, at At) error {
	return j.makeName(at, unix.S_IFLNK, target != "", func() error { return unix.Symlinkat(target, at.Dir, at.Name) })
}

// Unlink is unlinkat(2), with AT_REMOVEDIR rmdir(2), too.
func (j *Journal) Unlink(at At, flags int) error {
	in := call.Intent{Op: call.Unlink, Name: callName(at), Flags: flags}
	return j.byName(in, flags&^unix.AT_REMOVEDIR == 0, func() error { return unix.Unlinkat(at.Dir, at.Name, flags) })
}

// Rename is renameat2(2).
func (j *Journal) Rename(from, to At, flags uint) error {
	in := call.Intent{Op: call.Rename, Name: callName(from), To: callName(to), Flags: int(flags &^ unix.RENAME_WHITEOUT)}
	return j.byName(in, call.ValidRename(int(flags)), func() error { return unix.Renameat2(from.Dir, from.Name, to.Dir, to.Name, flags) })
}

// Link is linkat(2). With AT_EMPTY_PATH it needs no capability.
func (j *Journal) Link(from, to At, flags int) error {
	if from.Name == "" && flags&unix.AT_EMPTY_PATH != 0 {
		from, flags = At{Dir: unix.AT_FDCWD, Name: procfs.OwnFD(from.Dir)}, unix.AT_SYMLINK_FOLLOW
	}
	in := call.Intent{Op: call.Link, Name: callName(from), To: callName(to), Follow: flags&unix.AT_SYMLINK_FOLLOW != 0}
	return j.byName(in, true, func() error { return unix.Linkat(from.Dir, from.Name, to.Dir, to.Name, flags&^unix.AT_EMPTY_PATH) })
}

// onFile is byName for a call on the file that a name leads to.
func (j *Journal) onFile(op call.Op, at At, flags int, make func() error) error {
	return j.byName(call.Intent{Op: op, Name: callName(at), Follow: flags&unix.AT_SYMLINK_NOFOLLOW == 0}, true, make)
}

// Chmod is fchmodat2(2).
func (j *Journal) Chmod(at At, mode uint32, flags int) error {
	return j.onFile(call.Permissions, at, flags, func() error { return unix.Fchmodat(at.Dir, at.Name, mode, flags) })
}
