package procfs

import (
	"encoding/binary"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Links finds the names that files still have when the name they were opened by is gone; the
// kernel shows only the old name. sem_open(3) creates each semaphore under another name first, as
// do programs that replace a file as a whole. Links reads each directory once.
type Links struct {
	Root string // the tree that paths are in, as we see it: "/proc/PID/root"

	dirs map[string]map[uint64]string // by path: names by inode number
}

// mostLinks bounds how many entries of a directory are examined.
const mostLinks = 10000

// Find returns another path of file ino on device dev, in the same directory as path; ok is false
// if there is none.
func (l *Links) Find(path string, dev, ino uint64) (_ string, ok bool) {
	dir := filepath.Dir(path)
	names, seen := l.dirs[dir]
	if !seen {
		names = namesByInode(l.Root+dir, dev)
		if l.dirs == nil {
			l.dirs = map[string]map[uint64]string{}
		}
		l.dirs[dir] = names
	}
	name, ok := names[ino]
	return filepath.Join(dir, name), ok
}

// namesByInode lists a directory of device dev. Anything unreadable yields no names.
func namesByInode(dir string, dev uint64) map[uint64]string {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer func() { _ = unix.Close(fd) }() // read only
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Dev != dev {
		return nil
	}
	out, buf := map[uint64]string{}, make([]byte, 64<<10)
	for len(out) < mostLinks {
		n, err := unix.ReadDirent(fd, buf)
		if err != nil || n <= 0 {
			break
		}
		// Source: getdents(2), struct linux_dirent64.
		for rest := buf[:n]; len(rest) > 19; {
			size := min(max(int(binary.LittleEndian.Uint16(rest[16:])), 20), len(rest))
			name, _, _ := strings.Cut(string(rest[19:size]), "\x00")
			out[binary.LittleEndian.Uint64(rest)] = name
			rest = rest[size:]
		}
	}
	return out
}

// rename updates the path of shared mappings whose file now has another name.
func rename(pid int, maps []Map) {
	links := Links{Root: Root(pid)}
	for i := range maps {
		m := &maps[i]
		if !m.Gone || !m.Shared || !strings.HasPrefix(m.Path, "/") || m.Path == "/dev/zero" || m.Path == AIOPath || strings.HasPrefix(m.Path, "/memfd:") || strings.HasPrefix(m.Path, "/SYSV") {
			continue
		}
		if path, ok := links.Find(m.Path, m.Dev, m.Ino); ok {
			m.Path, m.Gone = path, false
		}
	}
}
