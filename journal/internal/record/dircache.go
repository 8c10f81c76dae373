package record

import (
	"cmp"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// dirCache keeps the covered directories of recent calls open, so that finding one takes one system call instead of
// four. Their paths hold until the job renames a directory, and are trusted for a second. It is safe for concurrent use.
type dirCache struct {
	mu       sync.Mutex
	dirs     map[dirKey]*cachedDir
	switches uint64         // Journal.switches
	roots    map[int]string // where the directories of Config.Dirs are, by descriptor; no older than the paths in dirs
}

// dirKey has the spelling, which is then known to lead through no link of /proc.
type dirKey struct {
	id       vfs.ID
	mount    int
	spelling string
}

type cachedDir struct {
	vfs.Dir
	users     atomic.Int32
	refreshed atomic.Pointer[time.Time]
}

const mostCachedDirs = 64

func (d *cachedDir) release() {
	if d.users.Add(-1) == 0 {
		d.Close()
	}
}

// identifyVia is identify for what a link leads to.
func identifyVia(dir int, link string) (vfs.ID, int) {
	who, err := filesys.Identify(dir, link, unix.AT_SYMLINK_FOLLOW)
	if err != nil {
		return vfs.Nothing, 0
	}
	return vfs.IDOf(who), who.Mount
}

// find is spotAt for a directory in the cache. Else it returns nil, and the key for add.
func (c *dirCache) find(n call.Name, switches uint64) (*spot, dirKey) {
	parent, last := path.Split(n.Path)
	if last == "" || last == "." || last == ".." || strings.HasPrefix(parent, "/proc/") {
		return nil, dirKey{}
	}
	key, link := dirKey{spelling: parent}, cmp.Or(n.Via, ".")
	if parent != "" && n.Via != "" {
		link += "/" + parent
	} else if parent != "" {
		link = parent
	}
	key.id, key.mount = identifyVia(n.Dir, link)
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dirs[key]
	if d == nil || c.switches != switches {
		return nil, key
	}
	d.users.Add(1)
	return &spot{Entry: vfs.Entry{Dir: d.Dir, Name: last}, cached: d}, key
}

// add takes the directory of a spot that was found while Journal.switches had some value.
func (c *dirCache) add(key dirKey, d vfs.Dir, switches uint64) {
	if key.id != d.ID || key.mount != d.Mount {
		return
	}
	var err error
	if d.FD, err = unix.FcntlInt(uintptr(d.FD), unix.F_DUPFD_CLOEXEC, 0); err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.switches != switches || len(c.dirs) >= mostCachedDirs || c.dirs[key] != nil || c.dirs == nil {
		c.clearLocked()
		c.dirs, c.switches = map[dirKey]*cachedDir{}, switches
	}
	c.dirs[key] = &cachedDir{Dir: d}
	c.dirs[key].users.Store(1)
}

func (c *dirCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clearLocked()
}

func (c *dirCache) clearLocked() {
	for _, d := range c.dirs {
		d.release()
	}
	c.dirs = nil
	clear(c.roots)
}

// pathOfRoot is pathOf for a directory of Config.Dirs.
func (c *dirCache) pathOfRoot(fd int) (now string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.roots == nil {
		c.roots = map[int]string{}
	}
	if c.roots[fd] == "" {
		c.roots[fd], err = vfs.PathOf(fd)
	}
	return c.roots[fd], err
}

func (c *dirCache) forgetRoots() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.roots)
}
