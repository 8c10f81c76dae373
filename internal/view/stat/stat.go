// Package stat decides what stat(2) and its relatives show to a job.
package stat

import (
	"cmp"
	"encoding/binary"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/intercept"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/unmapped"
)

// Handler answers the stat calls. The zero value intercepts nothing.
type Handler struct {
	// Owners has the programs that copy owners see the real ones. It is for users with a second group: without one, no copy
	// can have another group than the job's.
	Owners bool

	programs unmapped.Programs
	owners   unmapped.Owners
}

// statCalls lists the calls, the most frequent first.
func statCalls() []int32 {
	return []int32{unix.SYS_NEWFSTATAT, unix.SYS_FSTAT, unix.SYS_STATX, arch.SysStat, arch.SysLstat}
}

// Rules implements intercept.Handler.
func (h *Handler) Rules() []intercept.Rule {
	if !h.Owners {
		return nil
	}
	return intercept.Frequent(ownerRules()...)
}

// request has the arguments of any stat call.
type request struct {
	dir    int // a descriptor of the caller, or AT_FDCWD
	name   int // the argument with the path, or noName
	flags  int
	result uint64 // the address for the status
}

const noName = -1

// decode returns false for other calls.
func decode(c *intercept.Call) (request, bool) {
	switch c.NR {
	case arch.SysStat:
		return request{unix.AT_FDCWD, 0, 0, c.Args[1]}, true
	case arch.SysLstat:
		return request{unix.AT_FDCWD, 0, unix.AT_SYMLINK_NOFOLLOW, c.Args[1]}, true
	case unix.SYS_FSTAT:
		return request{max(c.Int(0), -1), noName, unix.AT_EMPTY_PATH, c.Args[1]}, true // it does not take AT_FDCWD
	case unix.SYS_NEWFSTATAT:
		return request{c.Int(0), 1, c.Int(3), c.Args[2]}, true
	case unix.SYS_STATX:
		return request{c.Int(0), 1, c.Int(2), c.Args[4]}, true
	}
	return request{}, false
}

// Handle implements intercept.Handler.
func (h *Handler) Handle(c *intercept.Call) bool {
	q, ok := decode(c)
	if !ok {
		return h.Owners && h.placeLibrary(c)
	}
	if !c.EnsureProgress() {
		return true
	}
	var status any
	if fd, err := q.open(c); err == nil && c.NR == unix.SYS_STATX {
		status = h.statx(fd, q.flags, c.Int(3))
	} else if err == nil {
		status = h.stat(fd)
	}
	if status == nil {
		c.Continue()
	} else if c.Commit() {
		data, _ := binary.Append(nil, binary.NativeEndian, status) // it has a fixed size
		c.Finish(0, c.Write(q.result, data))
	}
	return true
}

// open returns a descriptor (O_PATH) of the call's file. After an error the call is left to the kernel.
func (q request) open(c *intercept.Call) (_ int, err error) {
	const known = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH | unix.AT_NO_AUTOMOUNT | unix.AT_STATX_FORCE_SYNC | unix.AT_STATX_DONT_SYNC
	name := ""
	if q.name != noName {
		name, err = c.ReadPath(q.name)
	}
	if err != nil || q.flags&^known != 0 || name == "" && q.flags&unix.AT_EMPTY_PATH == 0 {
		return -1, cmp.Or(err, intercept.ErrInvalid)
	}
	return c.Thread.Lookup(q.dir, name, q.flags&unix.AT_SYMLINK_NOFOLLOW == 0)
}

// stat returns the status that the caller is to see, or nil if the kernel's will do.
func (h *Handler) stat(fd int) any {
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil || !h.correctOwner(fd, unmapped.Version{Dev: st.Dev, Ino: st.Ino, Ctime: st.Ctim}, &st.Uid, &st.Gid) {
		return nil
	}
	return &st
}

// statx is stat for statx(2).
func (h *Handler) statx(fd, flags, mask int) any {
	var st unix.Statx_t
	if unix.Statx(fd, "", flags|unix.AT_EMPTY_PATH, mask|unix.STATX_INO|unix.STATX_CTIME|unix.STATX_UID|unix.STATX_GID, &st) != nil ||
		st.Attributes&unix.STATX_ATTR_AUTOMOUNT != 0 && flags&unix.AT_NO_AUTOMOUNT == 0 {
		return nil
	}
	ctime := unix.Timespec{Sec: st.Ctime.Sec, Nsec: int64(st.Ctime.Nsec)}
	if !h.correctOwner(fd, unmapped.Version{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino, Ctime: ctime}, &st.Uid, &st.Gid) {
		return nil
	}
	return &st
}
