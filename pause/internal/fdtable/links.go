package fdtable

import (
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
)

// A file that has lost the name it was opened by is deleted if all its other links are hidden ones, which go away.
// Otherwise it is recorded under another name: a copy would not share later writes with that name.

// searchTimeMapped is short, as a mapping shows no link count, and most have no other name.
const searchTimeMapped = 50 * time.Millisecond

// otherNames has the results of one stall's searches.
type otherNames struct {
	mu           sync.Mutex // processes are captured at the same time
	open, mapped procfs.Links
	found, last  map[fdkind.FileKey]string // by this stall and the one before; "" for a deleted file
	network      map[uint64]bool           // by device
}

func newOtherNames(h *fdkind.History) *otherNames {
	n := &otherNames{found: map[fdkind.FileKey]string{}, network: map[uint64]bool{}}
	n.open.Budget, n.mapped.Budget = procfs.SearchTime, searchTimeMapped
	if h != nil {
		n.last, h.OtherNames = h.OtherNames, n.found
	}
	return n
}

// resolveName makes o look as if its file had no hidden links, and had been opened by a name that it still has.
func (t *Table) resolveName(o *fdkind.Descriptor) {
	if kind := o.Format(); kind != unix.S_IFREG && kind != unix.S_IFIFO && kind != unix.S_IFLNK ||
		!strings.HasPrefix(o.Link, "/") || image.ContainerOnly(o.Link) {
		return
	}
	n := t.names
	n.mu.Lock()
	defer n.mu.Unlock()
	path, deleted := procfs.CutDeleted(o.Link)
	moved := false
	if t.cfg.Removed != nil {
		if was := t.cfg.Removed(path); was != "" {
			path, moved = was, true
		}
	}
	switch {
	case moved, procfs.IsHidden(path):
	case deleted && o.Stat.Nlink == 0, !deleted && !n.isOnNetwork(o): // /proc does not show what other nodes remove
		return
	case leadsTo(t.Tree(o.P.PID)+o.Link, o.Key()):
		return
	}
	name, ok := n.found[o.Key()]
	if !ok {
		if name, ok = t.findName(o, path, moved); !ok {
			o.Link = path + fdkind.DeletedSuffix // with links, which the capture refuses
			return
		}
		n.found[o.Key()] = name
	}
	if o.Link, o.Container, o.Renamed = name, 0, true; name == "" {
		o.Link, o.Stat.Nlink = path+fdkind.DeletedSuffix, 0
	}
}

func (n *otherNames) isOnNetwork(o *fdkind.Descriptor) bool {
	is, ok := n.network[o.Stat.Dev]
	if !ok {
		is = filesys.KindAt(o.Path()).NetworkName() != ""
		n.network[o.Stat.Dev] = is
	}
	return is
}

func leadsTo(path string, file fdkind.FileKey) bool {
	var st unix.Stat_t
	return unix.Lstat(path, &st) == nil && st.Dev == file.Dev && st.Ino == file.Ino
}

// findName returns another name of the file that o opened as path, or "" if it has none. ok is false if a name
// exists and was not found. moved says that Options.Removed knows the file.
func (t *Table) findName(o *fdkind.Descriptor, path string, moved bool) (name string, ok bool) {
	st := o.Stat
	allHidden := func() bool {
		var now unix.Statx_t // read first: hidden links only become fewer during a stall
		if unix.Statx(unix.AT_FDCWD, o.Path(), unix.AT_STATX_FORCE_SYNC, unix.STATX_NLINK, &now) == nil {
			st.Nlink = uint64(now.Nlink)
		}
		var hidden uint64
		if t.cfg.HiddenLinks != nil {
			hidden = t.cfg.HiddenLinks(o.Path())
		}
		if (moved && hidden == 0 || !moved && procfs.IsHidden(path)) && !strings.HasSuffix(o.Link, fdkind.DeletedSuffix) {
			hidden++
		}
		return hidden >= st.Nlink
	}
	if allHidden() {
		return "", true
	}
	name, hidden := t.search(&t.names.open, o.P.PID, path, &st)
	return name, name != "" || hidden >= st.Nlink || allHidden()
}

// search is Links.Find for a file that process pid opened as path.
func (t *Table) search(links *procfs.Links, pid int, path string, st *unix.Stat_t) (name string, hidden uint64) {
	file := fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
	links.Root = t.Tree(pid)
	for _, name := range []string{path, t.names.last[file]} {
		if name != "" && !procfs.IsHidden(name) && leadsTo(links.Root+name, file) {
			return name, 0
		}
	}
	dirs := []string{filepath.Dir(path)}
	if cwd, err := os.Readlink(procfs.Path(pid, "cwd")); err == nil {
		dirs = append(dirs, cwd)
	}
	return links.Find(st, dirs...)
}

// ResolveMapping returns m, or a copy with another name of its file if it is shared and has lost its own.
func (t *Table) ResolveMapping(pid int, m *procfs.Map) *procfs.Map {
	if !m.SharesDeleted() || len(t.Containers.Containers) > 0 {
		return m
	}
	n, file := t.names, fdkind.FileKey{Dev: m.Dev, Ino: m.Ino}
	n.mu.Lock()
	defer n.mu.Unlock()
	name, ok := n.found[file]
	if !ok && !t.nameless[file] {
		name, _ = t.search(&n.mapped, pid, m.Path, &unix.Stat_t{Dev: m.Dev, Ino: m.Ino, Nlink: math.MaxUint32})
		n.found[file] = name
	}
	if name == "" {
		return m
	}
	named := *m
	named.Path, named.Gone = name, false
	return &named
}
