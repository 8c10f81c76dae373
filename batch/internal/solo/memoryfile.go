package solo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// memoryFile leads other commands of `lam proc` to a file of the one that supervises a program.
type memoryFile string

// newMemoryFile makes one that lasts until the file is closed.
func newMemoryFile(name string) (memoryFile, *os.File, error) {
	self, err := os.Readlink("/proc/self")
	if err != nil {
		return "", nil, err
	}
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return "", nil, fmt.Errorf("memfd_create: %w", err)
	}
	return memoryFile(fmt.Sprintf("/proc/%s/fd/%d", self, fd)), os.NewFile(uintptr(fd), name), nil
}

// open returns nil if l leads to no memory file of that name. The path comes from the environment of another process, so the
// file is identified before it is opened.
func (l memoryFile) open(name string, flags int) (*os.File, error) {
	fd, err := unix.Open(string(l), unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", l, err)
	}
	defer func() { _ = unix.Close(fd) }()
	held := "/proc/self/fd/" + strconv.Itoa(fd)
	if link, err := os.Readlink(held); err != nil || link != "/memfd:"+name+" (deleted)" {
		return nil, err
	}
	return os.OpenFile(held, flags, 0)
}
