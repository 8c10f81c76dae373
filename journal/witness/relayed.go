package witness

import (
	"errors"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/call"
)

const streams = 2 // standard output and error

// relay keeps the order between what the processes print and what they do by name to the files that get that output.
type relay struct {
	files  []string // as Order.Relayed
	socket string   // as Order.Relay
}

// has reports whether a name may lead to one of the files.
func (l *relay) has(name string) bool {
	return slices.ContainsFunc(l.files, func(file string) bool { return file != "" && path.Base(file) == path.Base(name) })
}

// intercede delays a call on one of the files until that has what the processes have printed. An open for appending gets
// the pipe of that output instead. It reports whether it has answered the call, which goes on whatever fails here.
func (l *relay) intercede(r *request) bool {
	if r.err != nil || !slices.ContainsFunc(r.names, func(at name) bool { return l.has(at.Name) }) {
		return false
	}
	pipes := l.flush()
	defer func() { closeAll(pipes) }()
	if r.op != call.Open || len(pipes) != streams {
		return false
	}
	flags, err := r.openFlags()
	if err != nil || flags&(unix.O_ACCMODE|unix.O_APPEND|unix.O_TRUNC|unix.O_EXCL|unread) != unix.O_WRONLY|unix.O_APPEND {
		return false
	}
	opened, _ := identify(r.names[0].absolute(&r.Thread))
	i := slices.IndexFunc(l.files, func(file string) bool {
		id, _ := identify(file)
		return path.IsAbs(file) && id == opened
	})
	if i < 0 || opened == (inode{}) {
		return false
	}
	if r.Commit() {
		r.GiveFD(pipes[i], flags&unix.O_CLOEXEC != 0)
		pipes = slices.Delete(pipes, i, i+1)
	}
	return true
}

// flush waits until the files are up to date, and returns the pipes of standard output and error, or none.
func (l *relay) flush() (pipes []int) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	const limitMS = 1500
	if unix.Connect(fd, &unix.SockaddrUnix{Name: l.socket}) != nil {
		return nil
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, limitMS)
	}
	control := make([]byte, unix.CmsgSpace(4*streams))
	_, n, _, _, err := unix.Recvmsg(fd, make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return nil
	}
	return kernel.ParseRights(control[:n])
}

// listRules announces the calls of answerSync.
func (l *relay) listRules() []intercept.Rule {
	if len(l.files) == 0 {
		return nil
	}
	return []intercept.Rule{intercept.On(unix.SYS_FSYNC), intercept.On(unix.SYS_FDATASYNC)}
}

// answerSync lets fsync(2) succeed on a pipe that stands for a file. It reports whether it has answered.
func (l *relay) answerSync(c *intercept.Call) bool {
	if c.NR != unix.SYS_FSYNC && c.NR != unix.SYS_FDATASYNC {
		return false
	}
	link := c.Thread.ReadLink(c.Thread.ProcDir(), "fd/"+strconv.Itoa(c.Int(0)))
	if !strings.HasPrefix(link, "pipe:") {
		return false
	}
	pipes := l.flush()
	defer closeAll(pipes)
	if !slices.ContainsFunc(pipes, func(fd int) bool { return c.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(fd)) == link }) {
		return false
	}
	c.Return(0, 0)
	return true
}

func closeAll(pipes []int) {
	for _, fd := range pipes {
		_ = unix.Close(fd) // the supervisor keeps them open
	}
}
