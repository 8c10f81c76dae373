package witness

import (
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/journal"
)

// call describes how a system call is decoded and handled.
type call struct {
	names [][2]int // arguments: directory (or here), and name
	// do makes the call and returns the descriptor that it opened, or none.
	do func(r *request, at []journal.At) (fd int, err error)
	// change is what the call does: noted when the program makes the call itself, and always
	// for calls on a descriptor, which is argument 0.
	change journal.Change
	file   bool
}

const none = -1

var (
	// errNote says that the names are to be noted, and that the call goes on.
	errNote = errors.New("only noted")
	// errHarmless says that the call changes nothing of the job's, and goes on.
	errHarmless = errors.New("changes nothing")
)

// calls are those of announced, and open, openat and fcntl.
var calls = map[int32]call{
	arch.SysOpen:     {names: [][2]int{{here, 0}}, do: (*request).open, change: journal.Contents},
	unix.SYS_OPENAT:  {names: [][2]int{{0, 1}}, do: (*request).open, change: journal.Contents},
	arch.SysCreat:    {names: [][2]int{{here, 0}}, do: (*request).open, change: journal.Contents},
	unix.SYS_OPENAT2: {names: [][2]int{{0, 1}}, do: (*request).open, change: journal.Contents},

	arch.SysRename:     {names: [][2]int{{here, 0}, {here, 1}}, do: (*request).rename, change: journal.Removal},
	unix.SYS_RENAMEAT:  {names: [][2]int{{0, 1}, {2, 3}}, do: (*request).rename, change: journal.Removal},
	unix.SYS_RENAMEAT2: {names: [][2]int{{0, 1}, {2, 3}}, do: (*request).rename, change: journal.Removal},
	arch.SysUnlink:     {names: [][2]int{{here, 0}}, do: (*request).unlink, change: journal.Removal},
	unix.SYS_UNLINKAT:  {names: [][2]int{{0, 1}}, do: (*request).unlink, change: journal.Removal},
	arch.SysRmdir:      {names: [][2]int{{here, 0}}, do: (*request).unlink, change: journal.Removal},
	arch.SysLink:       {names: [][2]int{{here, 1}}, do: (*request).link, change: journal.Naming},
	unix.SYS_LINKAT:    {names: [][2]int{{2, 3}}, do: (*request).link, change: journal.Naming},
	arch.SysSymlink:    {names: [][2]int{{here, 1}}, do: (*request).symlink, change: journal.Naming},
	unix.SYS_SYMLINKAT: {names: [][2]int{{1, 2}}, do: (*request).symlink, change: journal.Naming},
	arch.SysMkdir:      {names: [][2]int{{here, 0}}, do: (*request).mkdir, change: journal.Naming},
	unix.SYS_MKDIRAT:   {names: [][2]int{{0, 1}}, do: (*request).mkdir, change: journal.Naming},
	arch.SysMknod:      {names: [][2]int{{here, 0}}, do: (*request).mknod, change: journal.Naming},
	unix.SYS_MKNODAT:   {names: [][2]int{{0, 1}}, do: (*request).mknod, change: journal.Naming},
	unix.SYS_BIND:      {do: (*request).bind, change: journal.Naming},

	unix.SYS_TRUNCATE:  {names: [][2]int{{here, 0}}, do: (*request).truncate, change: journal.Contents},
	arch.SysChmod:      {names: [][2]int{{here, 0}}, do: (*request).chmod},
	unix.SYS_FCHMODAT:  {names: [][2]int{{0, 1}}, do: (*request).chmod},
	unix.SYS_FCHMODAT2: {names: [][2]int{{0, 1}}, do: (*request).chmod},
	arch.SysChown:      {names: [][2]int{{here, 0}}, do: (*request).chown},
	arch.SysLchown:     {names: [][2]int{{here, 0}}, do: (*request).chown},
	unix.SYS_FCHOWNAT:  {names: [][2]int{{0, 1}}, do: (*request).chown},
	arch.SysUtime:      {names: [][2]int{{here, 0}}, do: (*request).utimes},
	arch.SysUtimes:     {names: [][2]int{{here, 0}}, do: (*request).utimes},
	arch.SysFutimesat:  {names: [][2]int{{0, 1}}, do: (*request).utimes},
	unix.SYS_UTIMENSAT: {names: [][2]int{{0, 1}}, do: (*request).utimes},

	unix.SYS_SETXATTR:      {names: [][2]int{{here, 0}}, do: (*request).xattr},
	unix.SYS_LSETXATTR:     {names: [][2]int{{here, 0}}, do: (*request).xattr},
	unix.SYS_SETXATTRAT:    {names: [][2]int{{0, 1}}},
	unix.SYS_REMOVEXATTR:   {names: [][2]int{{here, 0}}, do: (*request).xattr},
	unix.SYS_LREMOVEXATTR:  {names: [][2]int{{here, 0}}, do: (*request).xattr},
	unix.SYS_REMOVEXATTRAT: {names: [][2]int{{0, 1}}},

	unix.SYS_FTRUNCATE:    {file: true, change: journal.Contents},
	unix.SYS_FALLOCATE:    {file: true, change: journal.Contents},
	unix.SYS_FCNTL:        {file: true, change: journal.Contents},
	unix.SYS_FCHMOD:       {file: true},
	unix.SYS_FCHOWN:       {file: true},
	unix.SYS_FSETXATTR:    {file: true},
	unix.SYS_FREMOVEXATTR: {file: true},

	unix.SYS_LANDLOCK_RESTRICT_SELF: {do: func(r *request, _ []journal.At) (int, error) {
		r.confined.Store(true)
		return none, errHarmless
	}},
}

// knowsFlags reports whether a worker knows all flags of a call. Others are the kernel's to refuse.
func knowsFlags(c *kernel.Announced) bool {
	const lookUp = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH
	only := func(arg int, known uint32) bool { return uint32(c.Args[arg])&^known == 0 }
	switch c.NR {
	case unix.SYS_UNLINKAT:
		return only(2, unix.AT_REMOVEDIR)
	case unix.SYS_LINKAT:
		return only(4, unix.AT_SYMLINK_FOLLOW|unix.AT_EMPTY_PATH)
	case unix.SYS_RENAMEAT2:
		return only(4, unix.RENAME_NOREPLACE) || only(4, unix.RENAME_EXCHANGE)
	case unix.SYS_FCHMODAT2, unix.SYS_UTIMENSAT:
		return only(3, lookUp)
	case unix.SYS_FCHOWNAT:
		return only(4, lookUp)
	case arch.SysMknod:
		return c.Args[1]&unix.S_IFMT != unix.S_IFDIR
	case unix.SYS_MKNODAT:
		return c.Args[2]&unix.S_IFMT != unix.S_IFDIR
	case unix.SYS_SETXATTR, unix.SYS_LSETXATTR:
		return only(4, unix.XATTR_CREATE|unix.XATTR_REPLACE)
	}
	return true
}

// how returns the flags and mode of an open.
func (r *request) how() (flags int, mode uint32, err error) {
	switch r.NR {
	case arch.SysOpen:
		return int(r.Args[1]), uint32(r.Args[2]), nil //nolint:gosec // as the kernel takes them
	case arch.SysCreat:
		return unix.O_CREAT | unix.O_WRONLY | unix.O_TRUNC, uint32(r.Args[1]), nil //nolint:gosec // as above
	case unix.SYS_OPENAT:
		return int(r.Args[2]), uint32(r.Args[3]), nil //nolint:gosec // as above
	}
	var how [3]uint64 // struct open_how, openat2(2)
	if r.Args[3] != 24 || r.words(2, how[:]) != nil {
		return 0, 0, errNote
	}
	if how[0]&changing == 0 {
		return 0, 0, errHarmless
	}
	const validFlags = 0o37777703 // VALID_OPEN_FLAGS, linux/fcntl.h
	if how[2] != 0 || how[0]&^validFlags != 0 || how[1]>>12 != 0 || how[1] != 0 && how[0]&unix.O_CREAT == 0 {
		return 0, 0, errNote // ways to look up a name, and what the kernel refuses
	}
	return int(how[0]), uint32(how[1]), nil //nolint:gosec // 32 and 12 bits
}

// onlyReads reports whether the call is an open that changes nothing.
func (r *request) onlyReads() bool {
	if r.NR != arch.SysOpen && r.NR != unix.SYS_OPENAT && r.NR != unix.SYS_OPENAT2 {
		return false
	}
	flags, _, err := r.how()
	return err == nil && flags&changing == 0 || errors.Is(err, errHarmless)
}

func (r *request) open(at []journal.At) (int, error) {
	flags, mode, err := r.how()
	if err != nil {
		return none, err
	}
	name := at[0].Name
	if flags&unix.O_PATH != 0 || name == "/dev/null" {
		return none, errHarmless
	}
	if strings.HasSuffix(name, "uid_map") { // a process gets all rights of a namespace that it made
		r.mixed.Store(true)
	}
	var st unix.Stat_t
	exists := unix.Fstatat(at[0].Dir, name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil
	exclusive := flags&unix.O_CREAT != 0 && flags&unix.O_EXCL != 0
	follows := flags&unix.O_NOFOLLOW == 0 && !exclusive
	if (follows && exists && st.Mode&unix.S_IFMT == unix.S_IFLNK || ofSystem(name)) && r.special(at[0], journal.Contents) {
		return none, errHarmless
	}
	r.cloexec = flags&unix.O_CLOEXEC != 0
	if flags&unix.O_CREAT == 0 {
		return r.openFile(at[0], flags, mode)
	}
	// An existing file needs no umask, which is expensive to read. In some directories other users'
	// files may not be opened with O_CREAT (proc_sys_fs(5), protected_regular).
	if exists && !exclusive && st.Mode&unix.S_IFMT == unix.S_IFREG && int(st.Uid) == os.Geteuid() {
		if fd, err := r.openFile(at[0], flags&^unix.O_CREAT, mode); !errors.Is(err, unix.ENOENT) {
			return fd, err
		}
	}
	if !r.room() {
		return none, errHarmless // EMFILE, before anything is made
	}
	if err := r.takeUmask(); err != nil {
		return none, err
	}
	return r.openFile(at[0], flags, mode)
}

func (r *request) openFile(at journal.At, flags int, mode uint32) (fd int, err error) {
	if !suits(flags) {
		fd, err = r.files.Open(at, flags, mode)
	} else {
		fd, r.announce, err = r.files.OpenAnnounced(at, flags, mode)
	}
	if errors.Is(err, journal.ErrOutside) {
		return r.openOutside(at, flags, mode)
	}
	return fd, err
}

// room reports whether the process may have another descriptor.
func (r *request) room() bool {
	var limit unix.Rlimit
	n, err := r.descriptors()
	return err != nil || unix.Prlimit(int(r.TID), unix.RLIMIT_NOFILE, nil, &limit) != nil || uint64(n) < limit.Cur // in doubt, the open will show
}
