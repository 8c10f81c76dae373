// Package ids answers the calls that name or return users and groups which a job's user namespace does not map. Such calls
// are made outside the namespace, by package unmapped.
package ids

import (
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Handler answers these calls.
type Handler struct {
	// Groups are the user's supplementary groups, as outside.
	Groups []int
	// Record precedes a change to the permissions of the file behind our descriptor fd, and done follows the change.
	Record func(c *intercept.Call, fd int) (done func())

	losses sync.Map // thread id -> loss
}

// idCall is a call that is being answered.
type idCall struct {
	*intercept.Call
	*Handler
	idLayout
}

// idLayout says where a call has its arguments.
type idLayout struct {
	do func(idCall) (result int, err error) // errHarmless: the call needs no help
	// The file is a descriptor in argument 0, a name in argument 0, or a directory and a name.
	by    int
	first int // the first argument after the file
	flags int // the argument with AT_ flags; 0: none
}

const (
	byDescriptor = iota
	byName
	byDirectory
)

var idCalls = map[int32]idLayout{
	arch.SysChown:       {idCall.chown, byName, 1, 0},
	arch.SysLchown:      {idCall.chown, byName, 1, 0},
	unix.SYS_FCHOWN:     {idCall.chown, byDescriptor, 1, 0},
	unix.SYS_FCHOWNAT:   {idCall.chown, byDirectory, 2, 4},
	arch.SysChmod:       {idCall.chmod, byName, 1, 0},
	unix.SYS_FCHMOD:     {idCall.chmod, byDescriptor, 1, 0},
	unix.SYS_FCHMODAT:   {idCall.chmod, byDirectory, 2, 0},
	unix.SYS_FCHMODAT2:  {idCall.chmod, byDirectory, 2, 3},
	unix.SYS_GETXATTR:   {idCall.getACL, byName, 1, 0},
	unix.SYS_LGETXATTR:  {idCall.getACL, byName, 1, 0},
	unix.SYS_FGETXATTR:  {idCall.getACL, byDescriptor, 1, 0},
	unix.SYS_GETXATTRAT: {idCall.getACL, byDirectory, 3, 2},
	unix.SYS_SETXATTR:   {idCall.setACL, byName, 1, 0},
	unix.SYS_LSETXATTR:  {idCall.setACL, byName, 1, 0},
	unix.SYS_FSETXATTR:  {idCall.setACL, byDescriptor, 1, 0},
	unix.SYS_SETXATTRAT: {idCall.setACL, byDirectory, 3, 2},
	unix.SYS_GETGROUPS:  {do: idCall.getgroups},
	unix.SYS_SETUID:     {do: func(c idCall) (int, error) { return c.become(1, os.Geteuid()) }},
	unix.SYS_SETREUID:   {do: func(c idCall) (int, error) { return c.become(2, os.Geteuid()) }},
	unix.SYS_SETRESUID:  {do: func(c idCall) (int, error) { return c.become(3, os.Geteuid()) }},
	unix.SYS_SETGID:     {do: func(c idCall) (int, error) { return c.become(1, os.Getegid()) }},
	unix.SYS_SETREGID:   {do: func(c idCall) (int, error) { return c.become(2, os.Getegid()) }},
	unix.SYS_SETRESGID:  {do: func(c idCall) (int, error) { return c.become(3, os.Getegid()) }},
}

// Rules announce the calls of idCalls, except where they only ask for a size.
func (*Handler) Rules() (all []intercept.Rule) {
	for _, nr := range slices.Sorted(maps.Keys(idCalls)) {
		if nr == unix.SYS_GETXATTR || nr == unix.SYS_LGETXATTR || nr == unix.SYS_FGETXATTR {
			all = append(all, intercept.On(nr, intercept.IsNot(3, 0)))
		} else {
			all = append(all, intercept.On(nr))
		}
	}
	return all
}

// Handle takes the calls that need the help of package unmapped.
func (h *Handler) Handle(c *intercept.Call) bool {
	layout, ok := idCalls[c.NR]
	if !ok {
		return false
	}
	if !c.EnsureProgress() {
		return true
	}
	result, err := layout.do(idCall{c, h, layout})
	if errno, ok := errors.AsType[unix.Errno](err); ok || err == nil {
		c.Return(result, errno)
		return true
	}
	return errors.Is(err, errRepeated)
}

// errHarmless says that the call needs no help.
var errHarmless = errors.New("left to the kernel")

// errRepeated says that the caller has left its call, and will repeat it if it lives.
var errRepeated = errors.New("interrupted")

// commit precedes the first effect of a call.
func (c idCall) commit() error {
	if !c.Thread.HasOurIDs() {
		return errHarmless
	}
	if !c.Commit() {
		return errRepeated
	}
	return nil
}

// target returns a descriptor (O_PATH) of the call's file.
//
// Expected errors: errHarmless if the kernel will refuse the call.
func (c idCall) target() (fd int, err error) {
	dir, name, flags := c.Int(0), "", 0
	switch {
	case c.flags != 0:
		flags = c.Int(c.flags)
	case c.NR == arch.SysLchown, c.NR == unix.SYS_LGETXATTR, c.NR == unix.SYS_LSETXATTR:
		flags = unix.AT_SYMLINK_NOFOLLOW
	}
	isXattrAt := c.flags == 2 // which takes a null pointer for an empty name
	if arg := c.by - byName; arg >= 0 && (c.Args[arg] != 0 || !isXattrAt) {
		name, err = c.ReadPath(arg)
	}
	switch {
	case err != nil, flags&^(unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH) != 0, name == "" && c.by != byDescriptor && flags&unix.AT_EMPTY_PATH == 0:
		return -1, errHarmless
	case c.by == byName:
		dir = unix.AT_FDCWD
	case c.by == byDescriptor, isXattrAt && name == "" && dir != unix.AT_FDCWD:
		if info, err := c.Thread.FDInfo(c.Thread.ID, dir); err != nil || info.Flags&unix.O_PATH != 0 {
			return -1, errHarmless
		}
	}
	if fd, err = c.Thread.Lookup(dir, name, flags&unix.AT_SYMLINK_NOFOLLOW == 0); err != nil {
		return -1, errHarmless
	}
	return fd, nil
}

// change records a file, and has do change its permissions.
func (c idCall) change(fd int, do func(path string) error) error {
	defer c.Record(c.Call, fd)()
	return do(procfs.OwnFD(fd))
}

func (c idCall) getgroups() (int, error) {
	groups := c.Groups
	shown, _ := unix.Getgroups() // none, then
	if slices.Equal(groups, shown) || c.Int(0) < 0 {
		return 0, errHarmless
	}
	if err := c.commit(); err != nil {
		return 0, err
	}
	var list []byte
	for _, gid := range groups {
		list = binary.NativeEndian.AppendUint32(list, uint32(gid))
	}
	switch room := c.Int(0); {
	case room == 0:
		return len(groups), nil
	case room < len(groups):
		return 0, unix.EINVAL
	}
	return len(groups), c.Write(c.Args[1], list)
}

// become refuses a call whose first n arguments have another id than ours, with the errno that it has outside.
func (c idCall) become(n, ours int) (int, error) {
	for arg := range n {
		if c.Int(arg) != -1 && c.Int(arg) != ours {
			return 0, cmp.Or(c.commit(), error(unix.EPERM))
		}
	}
	return 0, errHarmless
}

// xattrArgs are the arguments of a call on an access control list.
type xattrArgs struct {
	name        string
	value, size uint64
	flags       int
}

// acl returns false for other extended attributes.
func (c idCall) acl() (x xattrArgs, ok bool) {
	name, _ := c.ReadPath(c.first) // an empty one is no such list
	x = xattrArgs{name: name, value: c.Args[c.first+1], size: c.Args[c.first+2]}
	switch {
	case c.by == byDirectory:
		var args [2]uint64 // struct xattr_args
		if x.size != 16 || c.ReadWords(c.first+1, args[:]) != nil {
			return x, false
		}
		x.value, x.size, x.flags = args[0], uint64(uint32(args[1])), int(args[1]>>32)
	case c.NR == unix.SYS_SETXATTR, c.NR == unix.SYS_LSETXATTR, c.NR == unix.SYS_FSETXATTR:
		x.flags = c.Int(4)
	}
	return x, unmapped.IsACL(x.name)
}

func (c idCall) getACL() (int, error) {
	x, ok := c.acl()
	if !ok || x.size == 0 || x.flags != 0 {
		return 0, errHarmless
	}
	fd, err := c.target()
	if err != nil {
		return 0, err
	}
	value, failed := unmapped.Getxattr(procfs.OwnFD(fd), x.name)
	if !unmapped.HasIDs(x.name, value) && !errors.Is(failed, unix.EIO) {
		return 0, errHarmless
	}
	if err := cmp.Or(c.commit(), failed); err != nil {
		return 0, err
	}
	if uint64(len(value)) > x.size {
		return 0, unix.ERANGE
	}
	return len(value), c.Write(x.value, value)
}

func (c idCall) setACL() (int, error) {
	x, ok := c.acl()
	if !ok || x.size > unmapped.MaxXattr {
		return 0, errHarmless
	}
	value := make([]byte, x.size)
	if c.Read(x.value, value) != nil {
		return 0, errHarmless
	}
	if x.name == unmapped.AccessACL {
		if err := c.preventWider(unmapped.ModeOf(value)); !errors.Is(err, errHarmless) {
			return 0, err
		}
	}
	if !unmapped.HasIDs(x.name, value) {
		return 0, errHarmless
	}
	fd, err := c.target()
	if err == nil {
		err = c.commit()
	}
	if err != nil {
		return 0, err
	}
	err = c.change(fd, func(path string) error { return unmapped.Setxattr(path, x.name, value, x.flags) })
	if x.name == unmapped.AccessACL && (errors.Is(err, unix.EIO) || isPrivate(fd, err)) {
		c.losses.Store(c.TID, loss{file: inodeOf(fd)})
	}
	return 0, err
}

func (c idCall) chown() (int, error) {
	uid, gid := c.Int(c.first), c.Int(c.first+1)
	ours := uid == -1 || uid == os.Geteuid()
	if ours && (gid == -1 || gid == os.Getegid()) {
		return 0, errHarmless
	}
	fd, err := c.target()
	var st unix.Stat_t
	if err != nil || unix.Fstat(fd, &st) != nil {
		return 0, errHarmless
	}
	if err := c.commit(); err != nil {
		return 0, err
	}
	if !ours && uid == unmapped.Overflow {
		return 0, unix.EPERM // as for any other user
	}
	err = c.change(fd, func(path string) error { return unmapped.Chown(path, uid, gid) })
	if err == nil && gid != -1 {
		c.losses.Delete(c.TID)
	} else if errors.Is(err, unix.EIO) {
		c.losses.Store(c.TID, loss{file: inodeOf(fd)})
	}
	if !isPrivate(fd, err) {
		return 0, err
	}
	if !ours || !slices.Contains(c.Groups, gid) {
		return 0, unix.EPERM
	}
	if st.Mode&unix.S_IFMT == unix.S_IFLNK {
		return 0, nil
	}
	c.losses.Store(c.TID, loss{file: inodeOf(fd), private: true})
	return 0, unix.Chmod(procfs.OwnFD(fd), unmapped.ForAnyGroup(st.Mode))
}

// isPrivate reports whether a call has failed because its file is on a tmpfs of the job's own, such as the /dev/shm
// of a pod. That can hold no other ids than those of the namespace.
func isPrivate(fd int, err error) bool {
	return (errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOVERFLOW)) && filesys.KindAt(procfs.OwnFD(fd)) == filesys.Tmpfs
}

// loss is a file that a thread could not give the group or the access control list that it would have without
// the namespace. Tools go on and set the mode, whose group bits were meant for other people.
type loss struct {
	file    inode
	private bool // nobody else reaches the file, so a narrower mode will do
}

type inode struct{ dev, number uint64 }

func inodeOf(fd int) inode {
	var st unix.Stat_t
	_ = unix.Fstat(fd, &st) // then it equals no other
	return inode{st.Dev, st.Ino}
}

func (c idCall) chmod() (int, error) { return 0, c.preventWider(uint32(c.Args[c.first])) }

// preventWider answers a call that would give the group of the thread's last loss more than others.
func (c idCall) preventWider(mode uint32) error {
	stored, ok := c.losses.Load(c.TID)
	if !ok || unmapped.ForAnyGroup(mode) == mode {
		return errHarmless
	}
	fd, err := c.target()
	if err != nil || stored.(loss).file != inodeOf(fd) {
		return errHarmless
	}
	if err := c.commit(); err != nil {
		return err
	}
	if !stored.(loss).private {
		return unix.EPERM
	}
	return c.change(fd, func(path string) error { return unix.Chmod(path, unmapped.ForAnyGroup(mode)) })
}
