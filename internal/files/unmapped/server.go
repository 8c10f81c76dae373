package unmapped

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Command is the argument with which a program must call Main.
const Command = "unmapped"

// socketEnv names the inherited socket.
const socketEnv kernel.FileVariable = "LAMPAUSE_UNMAPPED"

// Start starts program as a server, and returns its socket. It ends when all copies of that are closed.
func Start(ctx context.Context, program string, log *os.File) (*os.File, error) {
	ours, theirs, err := socketPair(unix.SOCK_SEQPACKET)
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := exec.CommandContext(context.WithoutCancel(ctx), program, Command)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stderr = "/", []string{"HOME=/"}, theirs, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("server of unmapped groups: %w", err), ours.Close())
	}
	return ours, cmd.Process.Release()
}

// Main is the command Command. Like the programs that it serves, it outlasts a batch system's warning.
func Main() {
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGUSR1, unix.SIGUSR2)
	serve(os.Stdin)
}

// StartHere is Start with a goroutine of this process as the server.
func StartHere() (*os.File, error) {
	ours, theirs, err := socketPair(unix.SOCK_SEQPACKET)
	if err == nil {
		go serve(theirs)
	}
	return ours, err
}

// Pass makes cmd inherit the socket of a server, unless that is nil. Call it after setting Env and ExtraFiles.
func Pass(cmd *exec.Cmd, socket *os.File) { socketEnv.Pass(cmd, socket) }

// Inherited returns a copy of the socket that this process has inherited, or nil. The caller closes it.
func Inherited() *os.File {
	fd, ok := inherited()
	if !ok {
		return nil
	}
	fd, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), Command)
}

// Served reports whether this process has inherited the socket of a server.
func Served() bool {
	_, ok := inherited()
	return ok
}

func inherited() (fd int, ok bool) { return socketEnv.Find(unix.S_IFSOCK) }

func socketPair(kind int) (a, b *os.File, err error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("socketpair: %w", err)
	}
	return os.NewFile(uintptr(pair[0]), Command), os.NewFile(uintptr(pair[1]), Command), nil
}

// serve answers until all clients are gone. A message is two descriptors: a stream for one request and its
// reply, and the file. So any number of processes can share the socket.
func serve(socket *os.File) {
	defer socket.Close()
	control := make([]byte, unix.CmsgSpace(2*4))
	for {
		n, size, _, _, err := unix.Recvmsg(int(socket.Fd()), make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || n == 0 {
			return
		}
		if fds := kernel.ParseRights(control[:size]); len(fds) == 2 {
			go answer(os.NewFile(uintptr(fds[0]), Command), fds[1]) // a file server that hangs holds up only its own files
		} else if len(fds) == 1 { // there was no room for both; the client reads an end
			_ = unix.Close(fds[0])
		}
	}
}

func answer(stream *os.File, file int) {
	defer stream.Close()
	var r request
	err := json.NewDecoder(stream).Decode(&r)
	var a reply
	if err == nil {
		a = r.do(file)
	}
	_ = unix.Close(file) // before the reply: on NFS, removing an open file leaves a name
	if err == nil {
		_ = json.NewEncoder(stream).Encode(a) // the client may be gone
	}
}

type request struct {
	Op       string
	Name     string `json:",omitempty"`
	Value    []byte `json:",omitempty"`
	Flags    int    `json:",omitempty"`
	UID, GID int
}

type reply struct {
	Errno    unix.Errno `json:",omitempty"`
	Value    []byte     `json:",omitempty"`
	Groups   []int      `json:",omitempty"`
	UID, GID uint32
}

// The requests are named after their system calls.
const (
	opStat      = "stat"
	opChown     = "chown"
	opGetxattr  = "getxattr"
	opSetxattr  = "setxattr"
	opGetgroups = "getgroups"
)

// do makes the call on a file, which may be open with O_PATH.
func (r *request) do(file int) (a reply) {
	var err error
	switch r.Op {
	case opStat:
		var st unix.Statx_t
		err = unix.Statx(file, "", unix.AT_EMPTY_PATH, unix.STATX_UID|unix.STATX_GID, &st)
		a.UID, a.GID = st.Uid, st.Gid
	case opChown:
		err = unix.Fchownat(file, "", r.UID, r.GID, unix.AT_EMPTY_PATH)
	case opGetxattr:
		a.Value, err = getxattr(procfs.OwnFD(file), r.Name)
	case opSetxattr:
		err = unix.Setxattr(procfs.OwnFD(file), r.Name, r.Value, r.Flags)
	case opGetgroups:
		a.Groups, err = unix.Getgroups()
	default:
		err = unix.ENOSYS
	}
	errors.As(err, &a.Errno)
	return a
}

func getxattr(path, name string) ([]byte, error) {
	for size := 256; ; size *= 16 {
		value := make([]byte, size)
		n, err := unix.Getxattr(path, name, value)
		if !errors.Is(err, unix.ERANGE) || size >= MaxXattr {
			return value[:max(n, 0)], err
		}
	}
}
