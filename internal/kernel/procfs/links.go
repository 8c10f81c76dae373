package procfs

import (
	"encoding/binary"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Links finds the names that files still have when the name they were opened by is gone; the
// kernel shows only the old name. sem_open(3) creates each semaphore under another name first, as
// do programs that replace a file as a whole. Links reads each directory once.
type Links struct {
	Root   string        // the tree that paths are in, as we see it: "/proc/PID/root"
	Budget time.Duration // left for reading more than the first entries of a file's old directory

	dirs map[dirOnDevice]*listing
}

type dirOnDevice struct {
	path string
	dev  uint64
}

// listing is what was read of a directory.
type listing struct {
	ino     uint64              // 0 if the directory is missing, or on another device
	names   map[uint64][]string // by inode number
	subdirs []string
}

// SearchTime is the Budget for a name that is known to exist.
const SearchTime = 3 * time.Second

// firstEntries is how many entries of a directory are read whatever the budget.
const firstEntries = 10000

// Find returns a path of the file st that is not hidden, or "". It searches dirs, and then the directories around
// them, nearest first. hidden counts the hidden links that it met; the search ends when they are all st.Nlink.
func (l *Links) Find(st *unix.Stat_t, dirs ...string) (path string, hidden uint64) {
	queued, searched := map[string]bool{}, map[uint64]bool{} // bind mounts show a directory twice
	queue := slices.Clone(dirs)
	for i := 0; i < len(queue) && hidden < max(st.Nlink, 1); i++ {
		dir := queue[i]
		if i > 0 && l.Budget <= 0 && l.dirs[dirOnDevice{dir, st.Dev}] == nil {
			continue
		}
		list, next := l.list(dirOnDevice{dir, st.Dev}), []string{".."}
		if !searched[list.ino] {
			searched[list.ino], next = true, append(next, list.subdirs...)
			for _, name := range list.names[st.Ino] {
				if path = filepath.Join(dir, name); !IsHidden(path) && !strings.Contains(path, "/.lampause") {
					return path, hidden
				}
				hidden++
			}
		}
		for _, name := range next {
			if near := filepath.Join(dir, name); !queued[near] {
				queued[near], queue = true, append(queue, near)
			}
		}
	}
	return "", hidden
}

func (l *Links) list(dir dirOnDevice) *listing {
	if l.dirs == nil {
		l.dirs = map[dirOnDevice]*listing{}
	}
	if l.dirs[dir] == nil {
		end := time.Now().Add(l.Budget)
		l.dirs[dir] = readListing(l.Root+dir.path, dir.dev, end)
		l.Budget = time.Until(end)
	}
	return l.dirs[dir]
}

// readListing lists a directory of device dev. Anything unreadable yields no names.
func readListing(dir string, dev uint64, end time.Time) *listing {
	const how = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC // another mount's server may be away
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, dir, how, unix.STATX_INO, &st) != nil || unix.Mkdev(st.Dev_major, st.Dev_minor) != dev {
		return &listing{}
	}
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return &listing{}
	}
	defer func() { _ = unix.Close(fd) }() // read only
	out, buf := &listing{ino: st.Ino, names: map[uint64][]string{}}, make([]byte, 32<<10)
	for len(out.names) < firstEntries || time.Now().Before(end) {
		n, err := unix.ReadDirent(fd, buf)
		if err != nil || n <= 0 {
			break
		}
		// Source: getdents(2), struct linux_dirent64.
		for rest := buf[:n]; len(rest) > 19; {
			size := min(max(int(binary.LittleEndian.Uint16(rest[16:])), 20), len(rest))
			name, _, _ := strings.Cut(string(rest[19:size]), "\x00")
			ino := binary.LittleEndian.Uint64(rest)
			out.names[ino] = append(out.names[ino], name)
			if rest[18] == unix.DT_DIR || rest[18] == unix.DT_UNKNOWN {
				out.subdirs = append(out.subdirs, name)
			}
			rest = rest[size:]
		}
	}
	return out
}

// IsHidden reports whether path is a name that a deleted file keeps for a while, so that a restart cannot rely
// on it: in a file journal, or from NFS or FUSE as long as the file is open.
//
// Source: nfs_sillyrename in Linux, hidden_name in libfuse.
func IsHidden(path string) bool {
	dir, name := filepath.Split(path)
	numbered := func(prefix string, digits int) bool {
		number, ok := strings.CutPrefix(name, prefix)
		return ok && len(number) == digits && strings.Trim(number, "0123456789abcdef") == ""
	}
	return numbered(".nfs", 24) || numbered(".fuse_hidden", 16) || strings.HasSuffix(dir, "/files/") && strings.Contains(dir, "/.lampause-")
}

// CutDeleted returns the path in a link of /proc, and whether the file was deleted under that name.
func CutDeleted(link string) (path string, deleted bool) {
	path, deleted = strings.CutSuffix(link, " (deleted)")
	return path, deleted || IsHidden(path)
}

// SharesDeleted reports whether m is a shared mapping of a file that once had its path.
func (m *Map) SharesDeleted() bool {
	return m.Gone && m.Shared && strings.HasPrefix(m.Path, "/") && m.Path != "/dev/zero" && m.Path != AIOPath &&
		!strings.HasPrefix(m.Path, "/memfd:") && !strings.HasPrefix(m.Path, "/SYSV")
}

// rename updates the path of shared mappings whose file now has another name in the same directory.
func rename(pid int, maps []Map) {
	links := Links{Root: Root(pid)}
	for i := range maps {
		if m := &maps[i]; m.SharesDeleted() {
			if path, _ := links.Find(&unix.Stat_t{Dev: m.Dev, Ino: m.Ino}, filepath.Dir(m.Path)); path != "" {
				m.Path, m.Gone = path, false
			}
		}
	}
}
