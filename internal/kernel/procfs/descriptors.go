package procfs

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Descriptors reads what /proc shows of many descriptors of one process, with few lookups and allocations. It is used
// by one goroutine at a time.
type Descriptors struct {
	pid         int
	links, info int // the directories fd and fdinfo
	buf         []byte
	socket      *unix.Stat_t // of the first socket; the others differ only in what does not matter, and in Ino
}

// OpenDescriptors returns the descriptors of process pid; close them.
func OpenDescriptors(pid int) (*Descriptors, error) {
	d := &Descriptors{pid: pid, links: -1, info: -1, buf: make([]byte, 2*unix.PathMax)}
	for name, fd := range map[string]*int{"fd": &d.links, "fdinfo": &d.info} {
		var err error
		if *fd, err = unix.Open(Path(pid, name), unix.O_PATH|unix.O_CLOEXEC, 0); err != nil {
			d.Close()
			return nil, readError(pid, &os.PathError{Op: "open", Path: Path(pid, name), Err: err})
		}
	}
	return d, nil
}

// Close releases the directories.
func (d *Descriptors) Close() {
	for _, fd := range []int{d.links, d.info} {
		if fd >= 0 {
			_ = unix.Close(fd) // O_PATH
		}
	}
}

// Read returns the link and the fdinfo of a descriptor, and sets st to the status of its file. Of a socket, only
// type, device and inode number are its own.
func (d *Descriptors) Read(fd int, st *unix.Stat_t) (link string, _ *FDInfo, _ error) {
	name := strconv.Itoa(fd)
	n, err := again(func() (int, error) { return unix.Readlinkat(d.links, name, d.buf) })
	if err != nil {
		return "", nil, &os.PathError{Op: "readlink", Path: FDPath(d.pid, fd), Err: err}
	}
	link = string(d.buf[:n])
	if ino, isSocket := SocketInode(link); isSocket && d.socket != nil {
		*st = *d.socket
		st.Ino = ino
	} else if err := unix.Fstatat(d.links, name, st, 0); err != nil {
		return "", nil, fmt.Errorf("stat: %w", err)
	} else if isSocket {
		d.socket = new(*st)
	}
	info, err := d.Info(fd)
	return link, info, err
}

// SocketInode returns the number in the link of a socket's descriptor, such as "socket:[123]".
func SocketInode(link string) (inode uint64, isSocket bool) {
	digits, isSocket := strings.CutPrefix(link, "socket:[")
	if !isSocket {
		return 0, false
	}
	return number(strings.TrimSuffix(digits, "]"), 10), true
}

// Info is ReadFDInfo. The kernel makes the whole text at the first read, so one that leaves room has it all.
func (d *Descriptors) Info(fd int) (*FDInfo, error) {
	file, err := unix.Openat(d.info, strconv.Itoa(fd), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return ReadFDInfo(d.pid, fd)
	}
	n, err := unix.Read(file, d.buf)
	_ = unix.Close(file) // read only
	if err != nil || n == len(d.buf) {
		return ReadFDInfo(d.pid, fd)
	}
	return ParseFDInfo(d.buf[:n])
}
