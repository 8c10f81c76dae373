package pause

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// isDeletedEntry reports whether the file whose name in /proc is link is an image.DeletedEntry.
func isDeletedEntry(link string, st *unix.Stat_t) bool {
	kind := st.Mode & unix.S_IFMT
	return st.Nlink == 0 && strings.HasSuffix(link, deleted) && (kind == unix.S_IFDIR || kind == unix.S_IFLNK || kind == unix.S_IFCHR)
}

// captureDeleted describes the deleted entries that processes have open or use as working directory,
// and refuses those that a restart could not recreate.
func (pc *podCapture) captureDeleted() error {
	obs := &tree.Obstacles{}
	add := func(q *tree.Process, what, path string) int {
		id, err := pc.snap.addDeleted(pc.cfg.tree(q), path)
		if err != nil {
			obs.Add(q, "%s: a restart could not make it again: %v", what, err)
		}
		return id
	}
	for _, d := range pc.files.descs {
		if o := d.holders[0]; d.Kind == image.FDDeleted {
			d.Path = o.link
			d.Entry = add(o.p, fmt.Sprintf("descriptor %d (%s)", o.num, o.link), o.path())
		}
	}
	for _, c := range pc.snap.procs {
		if strings.HasSuffix(c.image.Cwd, deleted) {
			c.image.CwdEntry = add(pc.group.Known(c.pid), "working directory "+c.image.Cwd, "/proc/"+strconv.Itoa(c.pid)+"/cwd")
		}
	}
	return obs.Err()
}

// addDeleted returns the number of the entry that path leads to, 0 if that is not deleted.
func (s *snapshot) addDeleted(root, path string) (int, error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Close(fd) }() // O_PATH
	e, err := describeDeleted(fd)
	if e == nil || err != nil {
		return 0, err
	}
	if i := slices.IndexFunc(s.deleted, func(x image.DeletedEntry) bool { return x.Dev == e.Dev && x.Ino == e.Ino }); i >= 0 {
		return i + 1, nil
	}
	if e.Mode&unix.S_IFMT == unix.S_IFDIR {
		if err = unix.Faccessat2(fd, "", unix.R_OK|unix.X_OK, unix.AT_EACCESS|unix.AT_EMPTY_PATH); err == nil {
			e.Parent, err = s.addDeleted(root, self(fd)+"/..")
		}
	}
	if err == nil && e.Parent == 0 {
		err = checkAbove(root, e)
	}
	if err == nil {
		err = checkMaker(e)
	}
	if err != nil {
		return 0, err
	}
	s.deleted = append(s.deleted, *e)
	return len(s.deleted), nil
}

// describeDeleted describes the file behind fd, except for its parent; nil if it is not a deleted entry.
func describeDeleted(fd int) (*image.DeletedEntry, error) {
	var st unix.Stat_t
	link, err := os.Readlink(self(fd))
	if err := errors.Join(err, unix.Fstat(fd, &st)); err != nil || !isDeletedEntry(link, &st) {
		return nil, err
	}
	e := &image.DeletedEntry{
		MappedFile: image.MappedFile{Path: strings.TrimSuffix(link, deleted), Dev: st.Dev, Ino: st.Ino},
		FileMeta:   image.FileMeta{UID: st.Uid, GID: st.Gid, MtimeNS: st.Mtim.Nano()},
		Mode:       st.Mode, Device: st.Rdev,
	}
	if st.Mode&unix.S_IFMT == unix.S_IFLNK {
		text := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(fd, "", text)
		if err != nil {
			return nil, err
		}
		e.Link = string(text[:n])
	}
	e.Birth, err = image.Birth(self(fd))
	return e, err
}

// checkAbove checks that e can be recreated in its old directory.
func checkAbove(root string, e *image.DeletedEntry) error {
	dir, err := process.OpenAbove(root, e)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(dir) }() // O_PATH
	var st unix.Stat_t
	if err := unix.Fstat(dir, &st); err != nil {
		return err
	}
	// A file server forgets a deleted entry even while it is open, so it could not be recreated there.
	if st.Dev != e.Dev || !filesys.KindOf(dir).Local() {
		return errors.New("its file system is not a local one, or is not mounted there")
	}
	return unix.Faccessat2(dir, "", unix.W_OK|unix.X_OK, unix.AT_EACCESS|unix.AT_EMPTY_PATH)
}

// checkMaker checks that we have the rights to recreate e: to give it its owner, and to make a device node.
func checkMaker(e *image.DeletedEntry) error {
	ids, err := procfs.UIDMap(procfs.Self)
	st, serr := proc.ReadStatus(os.Getpid())
	groups, gerr := os.Getgroups()
	if err := errors.Join(err, serr, gerr); err != nil {
		return err
	}
	may := func(capability int) bool { // in a user namespace, capabilities are not enough
		return st.CapEff&(1<<capability) != 0 && ids.Complete()
	}
	switch {
	case e.Mode&unix.S_IFMT == unix.S_IFCHR && !may(unix.CAP_MKNOD):
		return errors.New("only root may make devices")
	case !may(unix.CAP_CHOWN) && (int(e.UID) != os.Geteuid() || !slices.Contains(append(groups, os.Getegid()), int(e.GID))):
		return errors.New("it belongs to another user or group")
	}
	return nil
}
