package pause

import (
	"cmp"
	"errors"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
)

// A restart opens files by their paths. Files that it would not find are reported at the checkpoint,
// while the program is still alive: a file on a mount that the program made, a message queue, a file
// that has lost this name but has another.

// tree returns the root of the file tree that a restart of p will see.
func (c *Config) tree(p *tree.Process) string {
	if c.Root != "" {
		return c.Root
	}
	return proc.Root(p.PID)
}

// missing says why path does not lead to the file with status st in the tree
// root, "" when it does.
func missing(root, path string, st *unix.Stat_t) string {
	if strings.HasPrefix(path, "/proc/") && !strings.HasSuffix(path, deleted) {
		return "" // every pid namespace has its own
	}
	at := root + path // not joined: the root of a process is a link, which "/" leads through
	var now unix.Stat_t
	if err := unix.Lstat(at, &now); err != nil {
		return "a restart would not find it by this name: " + err.Error()
	}
	if now.Dev == st.Dev && now.Ino == st.Ino {
		return ""
	}
	if filesys.KindAt(at) == filesys.Overlay { // a file's numbers may change when it is written
		return ""
	}
	return "a restart would find another file of this name"
}

// checkPlace finds files that a restart could not open again and whose contents
// the image does not have.
func (t *fileTable) checkPlace(d *description, o *openFile, obs *tree.Obstacles) {
	if d.Kind == image.FDDevice && strings.HasSuffix(o.link, deleted) {
		obs.Add(o.p, "descriptor %d (%s): a device that has lost this name and kept another is not supported", o.num, o.link)
	}
	if d.Kind != image.FDFile || shmPath(d.Path) {
		return
	}
	why := ""
	if !d.File.Deleted {
		why = cmp.Or(missing(t.cfg.tree(o.p), d.Path, &o.stat), forbidden(o))
	}
	if (d.File.Deleted || why != "") && isQueue(o) {
		why = "POSIX message queues outside of an IPC namespace of its own are not supported"
	}
	if why != "" {
		obs.Add(o.p, "descriptor %d (%s): %s", o.num, o.link, why)
	}
}

// forbidden says why we could not open the file of o with the same access mode, "" if we could. A
// process with more rights may have opened it for the program, as sudo(8) does with its output.
func forbidden(o *openFile) string {
	need := [...]uint32{unix.R_OK, unix.W_OK, unix.R_OK | unix.W_OK, 0}[o.info.Flags&unix.O_ACCMODE]
	if o.info.Flags&unix.O_PATH != 0 || o.stat.Mode&need == need || int(o.stat.Uid) == os.Geteuid() {
		return ""
	}
	if err := unix.Faccessat2(unix.AT_FDCWD, o.path(), need, unix.AT_EACCESS); errors.Is(err, unix.EACCES) {
		return "a restart would not be permitted to open it"
	}
	return ""
}

// isQueue reports whether an open file is a POSIX message queue.
func isQueue(o *openFile) bool {
	return filesys.KindAt(o.path()) == filesys.Mqueue
}

// checkDirs finds working directories that a restart could not enter.
func checkDirs(cfg *Config, procs []*tree.Process, obs *tree.Obstacles) error {
	for _, q := range procs {
		link := "/proc/" + strconv.Itoa(q.PID) + "/cwd"
		dir, err := os.Readlink(link)
		if err != nil {
			return err
		}
		var st unix.Stat_t
		if err := unix.Stat(link, &st); err != nil {
			return &os.PathError{Op: "stat", Path: link, Err: err}
		}
		if why := missing(cfg.tree(q), dir, &st); why != "" && !isDeletedEntry(dir, &st) {
			obs.Add(q, "working directory %s: %s", dir, why)
		}
	}
	return nil
}
