package witness

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/internal/call"
)

// caller is the call.Caller of a request.
type caller struct {
	*request
	found     call.Name // the first name, as far as it is resolved
	unwatched bool      // the file is to be copied, however large
	left      bool      // Commit has found that the thread has left the call
}

// leastWatched is the size from which a file of the epoch has its writes stopped instead of being copied, in bytes.
// The copy takes as long as stopping a few thousand writes.
const leastWatched = 16 << 20

func (c *caller) Watches(bytes int64) bool {
	return bytes >= leastWatched && !c.unwatched && c.found.Path != "" && c.Trusts() && !c.Thread.Crowded() && c.Thread.FreeWatched() != none &&
		(c.Commit() || c.left) // a file is not copied for a call that will be repeated
}

func (c *caller) Commit() bool {
	if c.op == call.Open && !c.Thread.HasRoom() {
		return false
	}
	c.left = !c.Call.Commit()
	return !c.left && c.GetsAnswer()
}

func (c *caller) Trusts() bool { return !c.mayFail && c.Thread.HasOurRights() }

// leaveRoot resolves the names of a caller that has another root directory than init.
//
// Expected errors: as Resolve.
func (c *caller) leaveRoot(in *call.Intent) (err error) {
	if in.Name.Path == "" && in.To.Path == "" || !c.Thread.Chrooted() {
		return nil
	}
	if in.To.Path != "" {
		in.To, err = c.Resolve(in.To, false)
	}
	if err == nil && in.Name.Path != "" {
		in.Name, err = c.Resolve(in.Name, in.Follow)
	}
	return err
}

func (c *caller) Open(n call.Name) (_ call.Name, err error) {
	if n.Via != "" {
		if n.Dir, err = c.Thread.OpenLink(c.Thread.ID, n.Via); errors.Is(err, intercept.ErrInvalid) {
			err = unix.EBADF
		} else if err != nil {
			err = fmt.Errorf("process %d cannot be inspected: %v", c.TID, err) //nolint:errorlint // it is no errno of the call
		}
	}
	return call.Name{Dir: n.Dir, Path: n.Path}, err
}

func (c *caller) Resolve(n call.Name, follow bool) (_ call.Name, err error) {
	if n, err = c.Open(n); err != nil {
		return n, err
	}
	at := journal.At{Dir: n.Dir, Name: n.Path}
	if c.Thread.Contained() && path.IsAbs(n.Path) { // it is translated
		at.Name = "." + n.Path
		if at.Dir, err = c.Thread.OpenPath(unix.AT_FDCWD, "/", 0); err != nil {
			return n, err
		}
	}
	if n.Dir, n.Path, err = c.Thread.Walk(at.Dir, at.Name, follow); errors.Is(err, intercept.ErrInvalid) {
		err = unix.ELOOP
	}
	last := strings.TrimRight(n.Path, "/")
	if err == nil && (last == "." || last == ".." || follow && c.Thread.InProc(n.Dir) && c.Thread.ReadLink(n.Dir, last) != "") {
		n, err = c.behindName(n)
	}
	c.found = n
	return n, err
}

// behindName returns a descriptor for a name that only the kernel can follow, such as /proc/123/fd/5.
func (c *caller) behindName(n call.Name) (call.Name, error) {
	fd := none
	open := func() (err error) {
		fd, err = c.Thread.OpenPath(n.Dir, n.Path, 0)
		return err
	}
	err := open()
	if err != nil && strings.HasPrefix(c.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(n.Dir)), procfs.Path(c.Thread.ID, "")) {
		err = c.Thread.AsInit(open) // it may always look at itself
	}
	if err != nil {
		return n, err
	}
	if fd = c.fileForInit(fd); fd == none {
		return n, journal.ErrOutside
	}
	return call.Name{Dir: fd}, nil
}

// ofSystem reports whether a name is one of the system's, whose meaning depends on who uses it.
func ofSystem(name string) bool {
	return strings.HasPrefix(name, "/proc/") || strings.HasPrefix(name, "/dev/") && !strings.HasPrefix(name, "/dev/shm/")
}

// describe returns a name for a message.
func describe(r *request, n call.Name) string {
	if path.IsAbs(n.Path) {
		return n.Path
	}
	if n.Via != "" {
		return path.Join(r.Thread.ReadLink(unix.AT_FDCWD, procfs.Path(r.Thread.ID, n.Via)), n.Path)
	}
	return path.Join(r.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(n.Dir)), n.Path)
}
