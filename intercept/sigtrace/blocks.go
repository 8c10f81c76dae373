package sigtrace

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// call is an announced call that a signal has interrupted.
type call struct {
	sys  *kernel.Sys
	tid  int
	nr   uint64
	args [6]uint64
}

// blocks reports whether the call would block if it were made now, in a way that signals interrupt.
// The kernel does not say whether it slept for the listener or in the call proper, nor does it
// matter. If the call blocks, EINTR is right, as if the signal had come a moment later. If not,
// repeating it is right, as if the signal had come before it.
func (c call) blocks() bool {
	switch c.nr {
	case arch.SysOpen:
		return c.openBlocks(unix.AT_FDCWD, c.args[0], c.args[1])
	case arch.SysCreat:
		return c.openBlocks(unix.AT_FDCWD, c.args[0], unix.O_WRONLY)
	case unix.SYS_OPENAT:
		return c.openBlocks(c.fd(0), c.args[1], c.args[2])
	case unix.SYS_OPENAT2:
		return c.openBlocks(c.fd(0), c.args[1], c.word(c.args[2]))
	case unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_PWRITEV2, unix.SYS_CONNECT:
		return c.waitsFor(0, unix.POLLOUT)
	case unix.SYS_SENDMSG:
		return c.args[2]&unix.MSG_DONTWAIT == 0 && c.waitsFor(0, unix.POLLOUT)
	case unix.SYS_SENDTO, unix.SYS_SENDMMSG:
		return c.args[3]&unix.MSG_DONTWAIT == 0 && c.waitsFor(0, unix.POLLOUT)
	case unix.SYS_ACCEPT, unix.SYS_ACCEPT4, unix.SYS_READ:
		return c.waitsFor(0, unix.POLLIN)
	case unix.SYS_WAIT4:
		return c.args[2]&unix.WNOHANG == 0
	case unix.SYS_WAITID:
		return c.args[3]&unix.WNOHANG == 0
	case unix.SYS_RECVMSG:
		return c.args[2]&unix.MSG_DONTWAIT == 0 && c.waitsFor(0, unix.POLLIN)
	case unix.SYS_RECVFROM, unix.SYS_RECVMMSG:
		return c.args[3]&unix.MSG_DONTWAIT == 0 && c.waitsFor(0, unix.POLLIN)
	case unix.SYS_SENDFILE:
		return c.waitsFor(0, unix.POLLOUT) || c.waitsFor(1, unix.POLLIN)
	case unix.SYS_SPLICE:
		return c.waitsFor(2, unix.POLLOUT) || c.waitsFor(0, unix.POLLIN)
	case unix.SYS_IOCTL: // only the driver knows
		return kindOf(procfs.FDPath(c.tid, c.fd(0))) == unix.S_IFCHR
	}
	return false
}

func (c call) fd(arg int) int { return int(int32(c.args[arg])) } //nolint:gosec // as the kernel takes it

// word reads the caller's memory; 0 if it cannot.
func (c call) word(at uint64) uint64 {
	w := []uint64{0}
	if c.sys.ReadMem(c.tid, at, kernel.Bytes(w)) != nil {
		return 0
	}
	return w[0]
}

// text reads a file name of the caller, page by page; "" if it cannot.
func (c call) text(at uint64) string {
	const page = arch.PageSize
	for all := []byte(nil); len(all) < unix.PathMax; at += page - at%page {
		part := make([]byte, page-at%page)
		if c.sys.ReadMem(c.tid, at, part) != nil {
			break
		}
		part, _, ends := bytes.Cut(part, []byte{0})
		if all = append(all, part...); ends {
			return string(all)
		}
	}
	return ""
}

// identify returns the type and identity of a file, or zeros. Unlike stat(2), it does not make NFS
// write the file back.
func identify(path string) (kind uint16, id [3]uint64) {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE|unix.STATX_INO, &st) != nil {
		return 0, id
	}
	return st.Mode & unix.S_IFMT, [3]uint64{uint64(st.Dev_major), uint64(st.Dev_minor), st.Ino}
}

func kindOf(path string) uint16 {
	kind, _ := identify(path)
	return kind
}

// openBlocks reports whether an open waits for the other end of a FIFO.
func (c call) openBlocks(dir int, at, flags uint64) bool {
	mode := int(flags & unix.O_ACCMODE)
	if flags&(unix.O_NONBLOCK|unix.O_PATH) != 0 || mode == unix.O_RDWR {
		return false
	}
	name, from := c.text(at), procfs.FDPath(c.tid, dir)
	if strings.HasPrefix(name, "/") {
		from = fmt.Sprintf("/proc/%d/root", c.tid)
	} else if dir == unix.AT_FDCWD {
		from = fmt.Sprintf("/proc/%d/cwd", c.tid)
	}
	kind, id := identify(from + "/" + name)
	return kind == unix.S_IFIFO && !isPipe(from+"/"+name) && !hasOtherEnd(id, mode)
}

// isPipe reports whether path leads to a pipe without a name, as /dev/stdout may. That opens at once.
func isPipe(path string) bool { return filesys.KindAt(path) == filesys.Pipefs }

// hasOtherEnd reports whether a process of the job has a FIFO open in another access mode than
// mode. Opening it to find out would wake them.
func hasOtherEnd(fifo [3]uint64, mode int) bool {
	pids, _ := procfs.Tree(1) //nolint:errcheck // init exists
	for _, pid := range pids {
		fds, _ := procfs.FDs(pid) //nolint:errcheck // it has ended
		for _, fd := range fds {
			if _, id := identify(procfs.FDPath(pid, fd)); id != fifo {
				continue
			}
			if info, err := procfs.ReadFDInfo(pid, fd); err == nil && info.Flags&unix.O_PATH == 0 && info.Flags&unix.O_ACCMODE != mode {
				return true
			}
		}
	}
	return false
}

// waitsFor reports whether the descriptor in an argument is blocking and not ready for event.
func (c call) waitsFor(arg int, event int16) bool {
	if kindOf(procfs.FDPath(c.tid, c.fd(arg))) == unix.S_IFREG {
		return false
	}
	fd, err := c.duplicate(c.fd(arg))
	if err != nil {
		return !errors.Is(err, unix.EBADF)
	}
	defer func() { _ = unix.Close(fd) }() // a duplicate
	if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0); err != nil || flags&unix.O_NONBLOCK != 0 {
		return false
	}
	if c.nr == unix.SYS_SENDMSG && socketOption(fd, unix.SO_DOMAIN) == unix.AF_UNIX {
		return c.unixSendBlocks(fd)
	}
	return !ready(fd, event)
}

func ready(fd int, event int16) bool {
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0) //nolint:gosec // a descriptor
	return err == nil && n > 0
}

func (c call) duplicate(fd int) (int, error) {
	st, err := procfs.ReadStatus(c.tid)
	if err != nil {
		return -1, err
	}
	return c.sys.DupFrom(st.Tgid, fd)
}

// socketOption returns an option of a socket; 0 if it cannot.
func socketOption(fd, option int) int {
	value, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, option)
	if err != nil {
		return 0
	}
	return value
}

// unixSendBlocks reports whether a sendmsg on a Unix socket may wait. poll(2) does not show the queue
// of a receiver that is addressed by name, and takes a socket for full at a quarter of its buffer.
func (c call) unixSendBlocks(fd int) bool {
	const msgName, msgIov, msgIovLen, maxIovecs = 0, 16, 24, 1024 // struct msghdr; UIO_MAXIOV
	if c.word(c.args[1]+msgName) != 0 {
		return true
	}
	if ready(fd, unix.POLLOUT) {
		return false
	}
	queued, err := unix.IoctlGetUint32(fd, unix.SIOCOUTQ)
	if err != nil || socketOption(fd, unix.SO_TYPE) != unix.SOCK_STREAM {
		return true
	}
	need, iov := uint64(queued), c.word(c.args[1]+msgIov)
	for i := range min(c.word(c.args[1]+msgIovLen), maxIovecs) {
		need += 2 * c.word(iov+16*i+8) // iov_len, and as much for the kernel's overhead: socket(7)
	}
	return need >= uint64(socketOption(fd, unix.SO_SNDBUF)) //nolint:gosec // a size
}
