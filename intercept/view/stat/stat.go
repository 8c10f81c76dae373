// Package stat decides what stat(2) and its relatives show to a job: the identities that files had before a restore
// (package fileid), and the owners that the user namespace hides.
package stat

import (
	"cmp"
	"errors"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// Handler answers the stat calls. The zero value intercepts nothing.
type Handler struct {
	// Owners has the programs that copy owners see the real ones. It is for users with a second group: without one, no copy
	// can have another group than the job's.
	Owners bool

	programs  unmapped.Programs
	owners    unmapped.Owners
	table     atomic.Pointer[fileid.Table]
	installed installed
}

// Show has all stat calls answered by a table, once the filters have the new Rules. nil withdraws a table for which they
// could not get them.
func (h *Handler) Show(t *fileid.Table) {
	h.installed.reset()
	h.table.Store(t)
}

// statCalls lists the calls, the most frequent first.
func statCalls() []int32 {
	return []int32{unix.SYS_NEWFSTATAT, unix.SYS_FSTAT, unix.SYS_STATX, arch.SysStat, arch.SysLstat}
}

// Rules implements intercept.Handler.
func (h *Handler) Rules() []intercept.Rule {
	var all []intercept.Rule
	if h.table.Load() != nil {
		for _, nr := range statCalls() {
			all = append(all, intercept.On(nr))
		}
	}
	if h.Owners {
		all = append(all, ownerRules()...)
	}
	return intercept.Frequent(all...)
}

// request has the arguments of any stat call.
type request struct {
	dir    int // a descriptor of the caller, or AT_FDCWD
	name   int // the argument with the path, or noName
	flags  int
	result uint64 // the address for the status
}

const (
	noName    = -1
	syncFlags = unix.AT_STATX_FORCE_SYNC | unix.AT_STATX_DONT_SYNC
)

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
	var st unix.Statx_t
	changed, err := h.look(c, &q, &st)
	// If the kernel looks a path up again, it may find a file that has just got that name, and show its real identity.
	final := h.table.Load() != nil && c.Thread.IsPlain() && c.GetsAnswer()
	switch {
	case final && errors.Is(err, unix.ENOENT):
		c.Return(0, unix.ENOENT)
	case err != nil, !changed && (!final || q.name == noName):
		c.Continue()
	case !c.Commit():
	case writeStatus(c, q.result, &st) != nil:
		c.Continue() // the kernel reports the address
	default:
		c.Return(0, 0)
	}
	return true
}

// errKernel leaves a call to the kernel.
var errKernel = errors.New("the kernel answers")

// look fills st with what the caller is to see, and reports whether that differs from the kernel's answer.
func (h *Handler) look(c *intercept.Call, q *request, st *unix.Statx_t) (changed bool, err error) {
	name, err := q.readName(c)
	if err != nil {
		return false, err
	}
	t, owners := &c.Thread, h.Owners && SeesOwners(c)
	table := h.table.Load()
	remembers := table != nil && !owners && t.IsPlain()
	if remembers && h.installed.has(lookup{name, q.flags}) {
		return false, errKernel
	}
	sync, mask := q.flags&syncFlags, unix.STATX_BASIC_STATS
	if c.NR == unix.SYS_STATX {
		mask = widenMask(c.Int(3), owners)
	}
	if len(table.Apart()) > 0 { // they have the ids of mountinfo
		mask &^= unix.STATX_MNT_ID_UNIQUE
	}
	var fd int
	if name != "" || owners || t.StatFD(q.dir, sync, mask, st) != nil {
		if fd, err = t.Lookup(q.dir, name, q.flags&unix.AT_SYMLINK_NOFOLLOW == 0); err == nil {
			err = unix.Statx(fd, "", sync|unix.AT_EMPTY_PATH, mask, st)
		}
		if err != nil {
			return false, err
		}
	}
	if c.NR == unix.SYS_STATX && name != "" && st.Attributes&unix.STATX_ATTR_AUTOMOUNT != 0 && q.flags&unix.AT_NO_AUTOMOUNT == 0 {
		return false, errKernel // the caller's own call mounts it
	}
	changed = owners && h.correctOwner(fd, st)
	if !correctIdentity(table, st) {
		if remembers {
			h.installed.offer(lookup{name, q.flags}, st)
		}
		return changed, nil
	}
	if name != "" && !t.MayReach(q.dir, name, q.flags&unix.AT_SYMLINK_NOFOLLOW == 0) {
		return false, unix.EACCES
	}
	return true, t.MapOwner(&st.Uid, &st.Gid)
}

// readName returns the path of the call. If that is empty, the call is about q.dir.
func (q *request) readName(c *intercept.Call) (name string, err error) {
	const known = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH | unix.AT_NO_AUTOMOUNT | syncFlags
	if q.name != noName && (c.Args[q.name] != 0 || !kernel.StatTakesNull()) {
		name, err = c.ReadPath(q.name)
	}
	if err != nil || q.flags&^known != 0 || name == "" && q.flags&unix.AT_EMPTY_PATH == 0 {
		return "", cmp.Or(err, intercept.ErrInvalid)
	}
	if name == "" {
		q.name = noName
	}
	return name, nil
}
