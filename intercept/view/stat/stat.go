// Package stat decides what stat(2) and its relatives show to a job: the identities that files had before a restore
// (package fileid), the owners that the user namespace hides, and nothing of what the journal does to them.
package stat

import (
	"cmp"
	"errors"
	"path"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// Journal is the file journal, as far as it shows in the status of files. Its methods are those of record.Status.
type Journal interface {
	IsNoticeable() bool
	CountOwnLinks(fd int, st *unix.Statx_t) int
	IsLeftover(fd int, st *unix.Statx_t) bool
	NoteStatus(fd int, st *unix.Statx_t)
}

// Handler answers the stat calls. The zero value intercepts nothing.
type Handler struct {
	Owners  bool           // the user namespace hides some
	Journal func() Journal // nil without one

	owners unmapped.Owners
	table  atomic.Pointer[fileid.Table]
}

// Show has all stat calls answered by a table, once the filters have the new Rules. nil withdraws a table for which they
// could not get them.
func (h *Handler) Show(t *fileid.Table) { h.table.Store(t) }

// statCalls lists the calls, the most frequent first.
func statCalls() []int32 {
	return []int32{unix.SYS_NEWFSTATAT, unix.SYS_FSTAT, unix.SYS_STATX, arch.SysStat, arch.SysLstat}
}

// Rules implements intercept.Handler.
func (h *Handler) Rules() []intercept.Rule {
	var all []intercept.Rule
	if h.Owners || h.Journal != nil || h.table.Load() != nil {
		for _, nr := range statCalls() {
			all = append(all, intercept.On(nr))
		}
	}
	if h.Journal != nil { // see hideLeftover, which also takes the journal's chdir
		all = append(all, intercept.On(arch.SysAccess), intercept.On(unix.SYS_FACCESSAT), intercept.On(unix.SYS_FACCESSAT2))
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

// noticeable returns the journal if it may show in a status now.
func (h *Handler) noticeable() Journal {
	if h.Journal != nil {
		if j := h.Journal(); j.IsNoticeable() {
			return j
		}
	}
	return nil
}

// Handle implements intercept.Handler.
func (h *Handler) Handle(c *intercept.Call) bool {
	q, ok := decode(c)
	if !ok {
		return h.hideLeftover(c)
	}
	if !h.Owners && h.table.Load() == nil && h.noticeable() == nil && !(h.Journal != nil && q.mayBeInput(c)) {
		c.Continue()
		return true
	}
	var journal Journal
	if h.Journal != nil {
		journal = h.Journal()
	}
	if !c.EnsureProgress() {
		return true
	}
	var st unix.Statx_t
	changed, err := h.look(c, &q, journal, &st)
	c.Thread.CloseFound()
	// If the kernel looks a path up again, it may find a file that has just got that name, and show its real status.
	final := c.Thread.IsPlain() && c.GetsAnswer()
	switch {
	case errors.Is(err, errLeftover) && c.Commit(), final && errors.Is(err, unix.ENOENT):
		c.Return(0, unix.ENOENT)
	case errors.Is(err, errLeftover):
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

// hideLeftover answers access(2) and chdir(2) for a name that the job has yet to make again.
func (h *Handler) hideLeftover(c *intercept.Call) bool {
	dir, arg := unix.AT_FDCWD, 0
	switch c.NR {
	case unix.SYS_FACCESSAT, unix.SYS_FACCESSAT2:
		dir, arg = c.Int(0), 1
	case arch.SysAccess, unix.SYS_CHDIR:
	default:
		return false
	}
	journal := h.noticeable()
	if journal == nil {
		return false
	}
	name, err := c.ReadPath(arg)
	if err != nil || name == "" {
		return false
	}
	defer c.Thread.CloseFound()
	var st unix.Statx_t
	fd, err := c.Thread.Lookup(dir, name, true)
	if err != nil || unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &st) != nil || !journal.IsLeftover(fd, &st) {
		return false
	}
	if c.Commit() {
		c.Return(0, unix.ENOENT)
	}
	return true
}

var (
	errKernel   = errors.New("the kernel answers")
	errLeftover = errors.New("the job has yet to make that name again")
)

// look fills st with what the caller is to see, and reports whether that differs from the kernel's answer. journal may be nil.
func (h *Handler) look(c *intercept.Call, q *request, journal Journal, st *unix.Statx_t) (changed bool, err error) {
	name, err := q.readName(c)
	if err != nil {
		return false, err
	}
	t, table, follows := &c.Thread, h.table.Load(), q.flags&unix.AT_SYMLINK_NOFOLLOW == 0
	sync, mask := q.flags&syncFlags, unix.STATX_BASIC_STATS
	if c.NR == unix.SYS_STATX {
		mask = widenMask(c.Int(3))
	}
	if len(table.Apart()) > 0 { // they have the ids of mountinfo
		mask &^= unix.STATX_MNT_ID_UNIQUE
	}
	fd, err := t.Lookup(q.dir, name, follows)
	if err == nil {
		err = unix.Statx(fd, "", sync|unix.AT_EMPTY_PATH, mask, st)
	}
	if err != nil {
		return false, err
	}
	if c.NR == unix.SYS_STATX && name != "" && st.Attributes&unix.STATX_ATTR_AUTOMOUNT != 0 && q.flags&unix.AT_NO_AUTOMOUNT == 0 {
		return false, errKernel // the caller's own call mounts it
	}
	if journal != nil && name != "" && journal.IsLeftover(fd, st) {
		return false, errLeftover
	}
	if journal != nil && mayBeInput(name) {
		journal.NoteStatus(fd, st)
	}
	if journal != nil && (name == "" || st.Nlink > 1) {
		links := uint32(journal.CountOwnLinks(fd, st))
		st.Nlink, changed = st.Nlink-min(links, st.Nlink), links > 0
	}
	inside := *st
	changed = h.Owners && h.correctOwner(t, fd, st) || changed
	if !correctIdentity(table, st) && !changed {
		return false, nil
	}
	if name != "" && !t.MayReach(q.dir, name, follows) {
		return false, unix.EACCES
	}
	if st.Uid != inside.Uid || st.Gid != inside.Gid {
		return true, nil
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

func (q *request) mayBeInput(c *intercept.Call) bool {
	name, _ := q.readName(c) // then the call fails
	return mayBeInput(name)
}

// mayBeInput reports whether a path may be that of a file whose changes would concern the job's result.
func mayBeInput(name string) bool { return name != "" && !syspath.OfSystem(path.Clean(name)) }
