package kernel

import (
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// LastPIDPath holds the id that a pid namespace has given out last. A read or write acts on the namespace of its
// caller, whoever has opened the file. Source: pid_ns_ctl_handler in kernel/pid_namespace.c.
const LastPIDPath = "/proc/sys/kernel/ns_last_pid"

const lastPIDVariable FileVariable = "LAMPAUSE_LAST_PID"

// OpenLastPID opens LastPIDPath, or duplicates the descriptor of PassLastPID. Access it at offset 0.
//
// Expected errors: EACCES, see PassLastPID; EROFS in a container that protects /proc/sys.
func OpenLastPID() (*os.File, error) {
	fd, ok := lastPIDVariable.Find(unix.S_IFREG)
	var err error
	if ok {
		fd, err = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3)
	} else {
		fd, err = unix.Open(LastPIDPath, unix.O_RDWR|unix.O_CLOEXEC, 0)
	}
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: LastPIDPath, Err: err}
	}
	return os.NewFile(uintptr(fd), LastPIDPath), nil
}

// PassLastPID hands LastPIDPath to a command that will mount its own /proc. On RHEL 8 the files in /proc/sys belong to
// uid 0 of the user namespace of that mount; where uid 0 is not mapped, nobody can open them for writing. If the caller
// cannot open the file either, the command tries its own. Call release once the command has started.
func PassLastPID(cmd *exec.Cmd) (release func()) {
	file, err := OpenLastPID()
	if err != nil {
		return func() {}
	}
	lastPIDVariable.Pass(cmd, file)
	return func() { _ = file.Close() } // nothing is buffered
}
