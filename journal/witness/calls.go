package witness

import (
	"encoding/binary"
	"errors"
	"math"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/journal/internal/call"
)

// fileCall describes the arguments of a system call.
type fileCall struct {
	op    call.Op
	names [][2]int // directory (or here), and name. Without any, the call is on the descriptor in argument 0
	// decode completes the intent, or returns errHarmless.
	decode func(r *request, in *call.Intent) error
}

const none = -1

// errHarmless says that the call changes nothing of the job's, and goes on.
var errHarmless = errors.New("changes nothing")

var (
	byPath = [][2]int{{here, 0}}
	byDir  = [][2]int{{0, 1}}
)

// calls are those of announced, and open, openat, fcntl, chdir and flock.
var calls = map[int32]fileCall{
	arch.SysOpen:     {call.Open, byPath, decodeOpen},
	unix.SYS_OPENAT:  {call.Open, byDir, decodeOpen},
	arch.SysCreat:    {call.Open, byPath, decodeOpen},
	unix.SYS_OPENAT2: {call.Open, byDir, decodeOpen},

	arch.SysRename:     {call.Rename, [][2]int{{here, 0}, {here, 1}}, nil},
	unix.SYS_RENAMEAT:  {call.Rename, [][2]int{{0, 1}, {2, 3}}, nil},
	unix.SYS_RENAMEAT2: {call.Rename, [][2]int{{0, 1}, {2, 3}}, decodeRename},
	arch.SysUnlink:     {call.Unlink, byPath, nil},
	unix.SYS_UNLINKAT:  {call.Unlink, byDir, decodeUnlink},
	arch.SysRmdir:      {call.Unlink, byPath, always(unix.AT_REMOVEDIR)},
	arch.SysLink:       {call.Link, [][2]int{{here, 0}, {here, 1}}, nil},
	unix.SYS_LINKAT:    {call.Link, [][2]int{{0, 1}, {2, 3}}, knows(4, 0)},
	arch.SysSymlink:    {call.Make, [][2]int{{here, 1}}, decodeSymlink},
	unix.SYS_SYMLINKAT: {call.Make, [][2]int{{1, 2}}, decodeSymlink},
	arch.SysMkdir:      {call.Make, byPath, always(unix.S_IFDIR)},
	unix.SYS_MKDIRAT:   {call.Make, byDir, always(unix.S_IFDIR)},
	arch.SysMknod:      {call.Make, byPath, decodeMknod(1)},
	unix.SYS_MKNODAT:   {call.Make, byDir, decodeMknod(2)},
	unix.SYS_BIND:      {call.Make, nil, decodeBind},

	unix.SYS_TRUNCATE:  {call.Overwrite, byPath, decodeTruncate},
	unix.SYS_FTRUNCATE: {call.Overwrite, nil, decodeTruncate},
	unix.SYS_FALLOCATE: {call.Overwrite, nil, decodeFallocate},
	unix.SYS_FCNTL:     {call.Overwrite, nil, decodeSetFlags},

	arch.SysUtime:      {call.Times, byPath, untrusted},
	arch.SysUtimes:     {call.Times, byPath, untrusted},
	arch.SysFutimesat:  {call.Times, byDir, untrusted},
	unix.SYS_UTIMENSAT: {call.Times, byDir, untrusted},

	arch.SysChmod:          {call.Permissions, byPath, nil},
	unix.SYS_FCHMOD:        {call.Permissions, nil, nil},
	unix.SYS_FCHMODAT:      {call.Permissions, byDir, nil},
	unix.SYS_FCHMODAT2:     {call.Permissions, byDir, knows(3, lookUpFlags)},
	arch.SysChown:          {call.Permissions, byPath, nil},
	arch.SysLchown:         {call.Permissions, byPath, nil},
	unix.SYS_FCHOWN:        {call.Permissions, nil, nil},
	unix.SYS_FCHOWNAT:      {call.Permissions, byDir, knows(4, lookUpFlags)},
	unix.SYS_SETXATTR:      {call.Permissions, byPath, untrusted},
	unix.SYS_LSETXATTR:     {call.Permissions, byPath, untrusted},
	unix.SYS_FSETXATTR:     {call.Permissions, nil, nil},
	unix.SYS_SETXATTRAT:    {call.Permissions, byDir, untrusted},
	unix.SYS_REMOVEXATTR:   {call.Permissions, byPath, untrusted},
	unix.SYS_LREMOVEXATTR:  {call.Permissions, byPath, untrusted},
	unix.SYS_FREMOVEXATTR:  {call.Permissions, nil, nil},
	unix.SYS_REMOVEXATTRAT: {call.Permissions, byDir, untrusted},

	unix.SYS_CHDIR: {call.Enter, byPath, nil},
	unix.SYS_FLOCK: {call.Lock, nil, func(r *request, in *call.Intent) error {
		in.Flags = r.Int(1)
		return nil
	}},

	unix.SYS_LANDLOCK_RESTRICT_SELF: {decode: func(r *request, _ *call.Intent) error {
		r.Thread.NoteLandlock()
		return errHarmless
	}},
}

const lookUpFlags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH

// intent describes a call whose names have been read.
//
// Expected errors: errHarmless; r.err.
func (r *request) intent(c fileCall) (in call.Intent, err error) {
	in = call.Intent{Op: c.op, Follow: r.followsLast(0)}
	if c.decode != nil {
		if err = c.decode(r, &in); err != nil {
			return in, err
		}
	}
	if len(r.names) == 0 && r.Int(0) < 0 {
		return in, errHarmless
	}
	if len(r.names) == 0 {
		r.names = append(r.names, r.place(0, ""))
	}
	if r.err != nil {
		return in, r.err
	}
	if in.Name = nameOf(r, r.names[0]); len(r.names) > 1 {
		in.To = nameOf(r, r.names[1])
	}
	if in.Name.Path == "" && in.Name.Via == "" {
		if in.Name.Dir = r.fileForInit(in.Name.Dir); in.Name.Dir == none {
			return in, errHarmless
		}
	}
	return in, nil
}

func nameOf(r *request, n name) call.Name {
	if n.via != "" {
		n.Dir = r.Thread.ProcDir() // without one, caller.Open fails
	}
	return call.Name{Dir: n.Dir, Path: n.Name, Via: n.via}
}

func always(flags int) func(*request, *call.Intent) error {
	return func(_ *request, in *call.Intent) error {
		in.Flags = flags
		return nil
	}
}

// knows leaves the errors of a call to the kernel if it has other flags in an argument.
func knows(arg, flags int) func(*request, *call.Intent) error {
	return func(r *request, _ *call.Intent) error {
		r.mayFail = r.mayFail || r.Int(arg)&^flags != 0
		return nil
	}
}

// untrusted is for calls whose other arguments the kernel checks before the name.
func untrusted(r *request, _ *call.Intent) error {
	r.mayFail = true
	return nil
}

func decodeOpen(r *request, in *call.Intent) (err error) {
	if in.Flags, err = r.openFlags(); err != nil || !call.Changes(in.Flags) || r.names[0].Name == "/dev/null" {
		return errHarmless
	}
	if strings.HasSuffix(r.names[0].Name, "uid_map") { // a process gets all rights of a namespace that it made
		r.Thread.NoteUserNamespace()
	}
	return nil
}

// openFlags returns the flags of an open.
//
// Expected errors: those of reading the caller's memory.
func (r *request) openFlags() (int, error) {
	switch r.NR {
	case arch.SysOpen:
		r.mode = uint32(r.Args[2]) //nolint:gosec // as the kernel takes it
		return r.Int(1), nil
	case arch.SysCreat:
		return unix.O_CREAT | unix.O_WRONLY | unix.O_TRUNC, nil
	case unix.SYS_OPENAT:
		r.mode = uint32(r.Args[3]) //nolint:gosec // as above
		return r.Int(2), nil
	}
	var how [3]uint64 // struct open_how, openat2(2)
	err := r.ReadWords(2, how[:])
	const validFlags = 0o37777703 // VALID_OPEN_FLAGS, linux/fcntl.h
	r.mayFail = r.Args[3] != 24 || how[2] != 0 || how[0]&^validFlags != 0 || how[1]>>12 != 0 || how[1] != 0 && how[0]&unix.O_CREAT == 0
	r.mode = uint32(how[1] & 0o7777)
	return int(how[0] & validFlags), err
}

// onlyReads reports whether the call is an open that changes nothing, or executes a file.
func (r *request) onlyReads() bool {
	if r.NR != arch.SysOpen && r.NR != unix.SYS_OPENAT && r.NR != unix.SYS_OPENAT2 {
		return r.NR == unix.SYS_EXECVE || r.NR == unix.SYS_EXECVEAT
	}
	flags, err := r.openFlags()
	return err == nil && flags&changing == 0
}

func decodeRename(r *request, in *call.Intent) error {
	in.Flags, r.mayFail = r.Int(4)&(unix.RENAME_NOREPLACE|unix.RENAME_EXCHANGE), !call.ValidRename(r.Int(4))
	return nil
}

func decodeUnlink(r *request, in *call.Intent) error {
	in.Flags, r.mayFail = r.Int(2)&unix.AT_REMOVEDIR, r.Int(2)&^unix.AT_REMOVEDIR != 0
	return nil
}

func decodeSymlink(r *request, in *call.Intent) error {
	if in.Flags = unix.S_IFLNK; r.text(0) == "" && r.err == nil {
		return errHarmless
	}
	return nil
}

func decodeMknod(mode int) func(*request, *call.Intent) error {
	return func(r *request, in *call.Intent) error {
		kind, valid := call.NodeKind(uint32(r.Args[mode])) //nolint:gosec // as the kernel takes it
		if in.Flags = int(kind); !valid {
			return errHarmless
		}
		return nil
	}
}

// decodeBind finds the name that a unix socket makes. Source: unix(7).
func decodeBind(r *request, in *call.Intent) error {
	var addr [110]byte
	n := min(r.Int(2), len(addr))
	if n < 3 || r.Read(r.Args[1], addr[:n]) != nil || binary.NativeEndian.Uint16(addr[:]) != unix.AF_UNIX || addr[2] == 0 {
		return errHarmless
	}
	name, _, _ := strings.Cut(string(addr[2:n]), "\x00")
	in.Flags, r.mayFail, r.names = unix.S_IFSOCK, true, append(r.names, r.place(here, name))
	return nil
}

func decodeTruncate(r *request, in *call.Intent) error {
	if in.From = r.long(1); in.From < 0 {
		return errHarmless
	}
	return nil
}

func decodeFallocate(r *request, in *call.Intent) error {
	if in.From = r.long(2); r.Int(1)&^unix.FALLOC_FL_KEEP_SIZE == 0 {
		in.From = math.MaxInt64
	}
	return nil
}

// decodeSetFlags is for a descriptor that loses O_APPEND.
func decodeSetFlags(r *request, in *call.Intent) error {
	if r.Int(1) != unix.F_SETFL { // by the rule of another handler
		return errHarmless
	}
	if info, err := r.Thread.FDInfo(r.Thread.ID, r.Int(0)); err == nil && info.Flags&unix.O_APPEND == 0 {
		return errHarmless
	}
	in.Unsure = true
	return nil
}

// followsLast reports whether the call follows a link at the end of its name number n.
func (r *request) followsLast(n int) bool {
	switch r.NR {
	case arch.SysOpen, arch.SysCreat, unix.SYS_OPENAT, unix.SYS_OPENAT2:
		flags, _ := r.openFlags() // else the call fails
		return call.Follows(flags)
	case unix.SYS_LINKAT:
		return n == 0 && r.Int(4)&unix.AT_SYMLINK_FOLLOW != 0
	case unix.SYS_SETXATTRAT, unix.SYS_REMOVEXATTRAT:
		return r.Int(2)&unix.AT_SYMLINK_NOFOLLOW == 0
	case unix.SYS_FCHMODAT2, unix.SYS_UTIMENSAT:
		return r.Int(3)&unix.AT_SYMLINK_NOFOLLOW == 0
	case unix.SYS_FCHOWNAT:
		return r.Int(4)&unix.AT_SYMLINK_NOFOLLOW == 0
	case arch.SysLchown, unix.SYS_LSETXATTR, unix.SYS_LREMOVEXATTR:
		return false
	}
	return !r.op.OnNames()
}
