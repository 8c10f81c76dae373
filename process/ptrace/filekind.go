package ptrace

import (
	"errors"
	"io/fs"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// fileKind sorts open files by how calls on them block.
type fileKind int

const (
	otherFile fileKind = iota // also all that are non-blocking
	pipeOrTerminal
	streamSocket
	messageSocket
	endlessDevice // /dev/zero, /dev/random, /dev/urandom
)

// blockingKind returns the kind of descriptor fd of a process, whose other threads may run.
func blockingKind(f *Frozen, fd int) (fileKind, error) {
	var st unix.Statx_t
	info, err := procfs.ReadFDInfo(f.PID, fd)
	if err == nil {
		err = unix.Statx(unix.AT_FDCWD, procfs.FDPath(f.PID, fd), unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE|unix.STATX_INO, &st) // asks no file server
	}
	if err != nil || info.Flags&unix.O_NONBLOCK != 0 {
		return otherFile, unlessClosed(err)
	}
	switch format := st.Mode & unix.S_IFMT; {
	case format == unix.S_IFIFO:
		return pipeOrTerminal, nil
	case format == unix.S_IFCHR && st.Rdev_major == 1 && (st.Rdev_minor == 5 || st.Rdev_minor == 8 || st.Rdev_minor == 9):
		return endlessDevice, nil
	case format != unix.S_IFCHR && format != unix.S_IFSOCK:
		return otherFile, nil
	case !kernel.Pidfd.Available():
		return kindInProc(f.PID, fd, &st)
	}
	own, err := f.sys.DupFrom(f.PID, fd)
	if err != nil {
		return otherFile, unlessClosed(err)
	}
	defer func() { _ = unix.Close(own) }() // a duplicate
	if st.Mode&unix.S_IFMT == unix.S_IFSOCK {
		if kind, err := unix.GetsockoptInt(own, unix.SOL_SOCKET, unix.SO_TYPE); err != nil || kind == unix.SOCK_STREAM {
			return streamSocket, err
		}
		return messageSocket, nil
	}
	if _, err := unix.IoctlGetTermios(own, unix.TCGETS); err == nil {
		return pipeOrTerminal, nil
	}
	return otherFile, nil
}

// unlessClosed drops the error that another thread causes by closing the descriptor.
func unlessClosed(err error) error {
	if errors.Is(err, unix.EBADF) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// kindInProc is blockingKind for a device or socket of which there is no duplicate.
// Source: the kernel's devices.txt; proc_net(5).
func kindInProc(pid, fd int, st *unix.Statx_t) (fileKind, error) {
	if st.Mode&unix.S_IFMT == unix.S_IFCHR {
		if major := st.Rdev_major; major == 4 || major == 5 || 136 <= major && major <= 143 {
			return pipeOrTerminal, nil
		}
		return otherFile, nil
	}
	name := make([]byte, 32)
	n, err := unix.Getxattr(procfs.FDPath(pid, fd), "system.sockprotoname", name)
	if err != nil {
		return otherFile, unlessClosed(err)
	}
	switch protocol := string(name[:n]); {
	case strings.Contains(protocol, "TCP"):
		return streamSocket, nil
	case !strings.HasPrefix(protocol, "UNIX"):
		return messageSocket, nil
	}
	const typeField, inodeField, stream = 4, 6, "0001"
	table, err := procfs.Read(pid, "net/unix")
	inode := strconv.FormatUint(st.Ino, 10)
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) > inodeField && fields[inodeField] == inode && fields[typeField] == stream {
			return streamSocket, nil
		}
	}
	return messageSocket, err
}
