package unmapped

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Overflow is the id that stat(2) shows for a user or group that is not mapped: nobody, nogroup.
const Overflow = 65534

// MaxXattr is the size of the largest extended attribute, XATTR_SIZE_MAX.
const MaxXattr = 64 << 10

// The extended attributes that hold access control lists; acl(5).
const (
	AccessACL  = "system.posix_acl_access"
	DefaultACL = "system.posix_acl_default"
)

// replyLimit bounds the wait for the server, which may be waiting for a file server.
const replyLimit = 5 * time.Minute

// ask has the server make a call on a descriptor, or makes it if there is no server.
//
// Expected errors: those of the call, and EIO if the server does not reply; always a unix.Errno.
func (r request) ask(file int) (a reply, err error) {
	if socket, ok := inherited(); !ok {
		a = r.do(file)
	} else if a, err = r.send(socket, file); err != nil {
		return a, unix.EIO
	}
	if a.Errno != 0 {
		return a, a.Errno
	}
	return a, nil
}

func (r request) send(socket, file int) (a reply, err error) {
	ours, theirs, err := socketPair(unix.SOCK_STREAM)
	if err != nil {
		return a, err
	}
	defer ours.Close()
	limit := unix.NsecToTimeval(int64(replyLimit))
	err = errors.Join(unix.SetsockoptTimeval(int(ours.Fd()), unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit),
		unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &limit), json.NewEncoder(ours).Encode(r))
	for again := err == nil; again; again = errors.Is(err, unix.EINTR) {
		err = unix.Sendmsg(socket, []byte{0}, unix.UnixRights(int(theirs.Fd()), file), nil, unix.MSG_NOSIGNAL)
	}
	if err := errors.Join(err, theirs.Close()); err != nil {
		return a, err
	}
	err = json.NewDecoder(ours).Decode(&a)
	return a, err
}

// askAt is ask for a path, with the flags of open(2) that say how to look it up.
func (r request) askAt(path string, flags int) (reply, error) {
	file, err := unix.Open(path, flags|unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return reply{}, err
	}
	defer unix.Close(file)
	return r.ask(file)
}

// lookUp returns the flags for askAt. A link at the end of a path is not followed, except the one in /proc
// that stands for a descriptor.
func lookUp(path string) int {
	if filepath.Dir(path) == procfs.Path(procfs.Self, "fd") {
		return 0
	}
	return unix.O_NOFOLLOW
}

// Owner returns the user and group of a file for which lstat(2) shows uid and gid. Only Overflow is replaced,
// and it stays if the file or the server is gone.
func Owner(path string, uid, gid uint32) (realUID, realGID uint32) {
	if uid != Overflow && gid != Overflow {
		return uid, gid
	}
	a, err := request{Op: opStat}.askAt(path, lookUp(path))
	if err == nil && uid == Overflow {
		uid = a.UID
	}
	if err == nil && gid == Overflow {
		gid = a.GID
	}
	return uid, gid
}

// Chown is lchown(2).
func Chown(path string, uid, gid int) error {
	_, err := request{Op: opChown, UID: uid, GID: gid}.askAt(path, lookUp(path))
	return err
}

// Groups returns the supplementary groups; if the server is gone, as they show here.
func Groups() []int {
	a, err := request{Op: opGetgroups}.askAt("/", 0)
	if err != nil {
		a.Groups, _ = unix.Getgroups() // none, then
	}
	return a.Groups
}

// Getxattr is getxattr(2). Only an access control list with ids costs a request.
func Getxattr(path, name string) ([]byte, error) {
	value, err := getxattr(path, name)
	if err != nil || !HasIDs(name, value) {
		return value, err
	}
	a, err := request{Op: opGetxattr, Name: name}.askAt(path, 0)
	return a.Value, err
}

// Setxattr is setxattr(2). Only an access control list with ids costs a request.
func Setxattr(path, name string, value []byte, flags int) error {
	if !HasIDs(name, value) {
		return unix.Setxattr(path, name, value, flags)
	}
	_, err := request{Op: opSetxattr, Name: name, Value: value, Flags: flags}.askAt(path, 0)
	return err
}

// IsACL reports whether an extended attribute is an access control list.
func IsACL(name string) bool { return name == AccessACL || name == DefaultACL }

// Tags of the entries of a list; linux/posix_acl.h.
const (
	tagOwner       = 0x01
	tagUser        = 0x02
	tagOwningGroup = 0x04
	tagGroup       = 0x08
	tagOther       = 0x20
)

// entry is struct posix_acl_xattr_entry.
type entry struct {
	Tag, Permissions uint16
	ID               uint32
}

// entries decodes a list as far as it goes. Judging it is left to the kernel.
func entries(acl []byte) []entry {
	const header = 4
	all := make([]entry, max(len(acl)-header, 0)/8)
	_, _ = binary.Decode(acl[min(header, len(acl)):], binary.LittleEndian, all) // it is long enough
	return all
}

func (e entry) hasID() bool { return e.Tag == tagUser || e.Tag == tagGroup }

// HasIDs reports whether an extended attribute is an access control list that names users or groups.
func HasIDs(name string, value []byte) bool {
	return IsACL(name) && slices.ContainsFunc(entries(value), entry.hasID)
}

// SameXattr reports whether an extended attribute still is as it was. An id that was read without a server
// stands for any.
func SameXattr(name string, was, is []byte) bool {
	if !IsACL(name) {
		return string(was) == string(is)
	}
	return slices.EqualFunc(entries(was), entries(is), func(a, b entry) bool {
		return a == b || a.Tag == b.Tag && a.Permissions == b.Permissions && int32(a.ID) == -1
	})
}

// ModeOf returns the permissions that a list gives to the file's owner, its group and others, as a mode.
func ModeOf(acl []byte) (mode uint32) {
	for _, e := range entries(acl) {
		switch e.Tag {
		case tagOwner:
			mode |= uint32(e.Permissions&7) << 6
		case tagOwningGroup:
			mode |= uint32(e.Permissions&7) << 3
		case tagOther:
			mode |= uint32(e.Permissions & 7)
		}
	}
	return mode
}

// ForAnyGroup returns a mode without what it gives to the group only. It is safe for a file that has lost its
// group or its list.
func ForAnyGroup(mode uint32) uint32 { return mode&^0o070 | mode&(mode<<3)&0o070 }
