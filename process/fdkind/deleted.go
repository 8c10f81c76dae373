package fdkind

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// deletedKind is a deleted directory, link or device. It may be a working directory, too, so
// CaptureDeleted and RestoreDeleted handle those of a pod together.
var deletedKind = Kind{
	Name: image.FDDeleted,
	Match: func(_ *Inventory, o *Descriptor) (bool, error) {
		return (isFile(o) || isStateless(o)) && isDeletedEntry(o.Link, &o.Stat), nil
	},
	Create: openDeleted,
}

// isDeletedEntry reports whether the file whose name in /proc is link is an image.DeletedEntry.
func isDeletedEntry(link string, st *unix.Stat_t) bool {
	kind := st.Mode & unix.S_IFMT
	return st.Nlink == 0 && strings.HasSuffix(link, DeletedSuffix) && (kind == unix.S_IFDIR || kind == unix.S_IFLNK || kind == unix.S_IFCHR)
}

// CaptureDeleted describes the deleted entries that processes have open or use as working directory,
// and refuses those that a restart could not recreate. images is by pid.
func (t *Inventory) CaptureDeleted(images map[int]*image.Process) (list []image.DeletedEntry) {
	add := func(q *Process, what, path string) int {
		id, err := addDeleted(&list, t.Tree(q.PID), path)
		if err != nil {
			t.refuseProcess(q, "%s: a restart could not make it again: %v", what, err)
		}
		return id
	}
	for _, d := range t.Descs {
		if o := d.Holders[0]; d.Kind == image.FDDeleted {
			d.Path = o.Link
			d.Entry = add(o.P, fmt.Sprintf("descriptor %d (%s)", o.Num, o.Link), o.Path())
		}
	}
	for _, q := range t.Procs {
		if im := images[q.PID]; strings.HasSuffix(im.Cwd, DeletedSuffix) {
			im.CwdEntry = add(q, "working directory "+im.Cwd, procfs.Path(q.PID, "cwd"))
		}
	}
	return list
}

// addDeleted returns the number of the entry that path leads to, 0 if that is not deleted.
func addDeleted(list *[]image.DeletedEntry, root, path string) (int, error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Close(fd) }() // O_PATH
	e, err := describeDeleted(fd)
	if e == nil || err != nil {
		return 0, err
	}
	if i := slices.IndexFunc(*list, func(x image.DeletedEntry) bool { return x.Dev == e.Dev && x.Ino == e.Ino }); i >= 0 {
		return i + 1, nil
	}
	if e.Mode&unix.S_IFMT == unix.S_IFDIR {
		if err = unix.Faccessat2(fd, "", unix.R_OK|unix.X_OK, unix.AT_EACCESS|unix.AT_EMPTY_PATH); err == nil {
			e.Parent, err = addDeleted(list, root, procfs.OwnFD(fd)+"/..")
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
	*list = append(*list, *e)
	return len(*list), nil
}

// describeDeleted describes the file behind fd, except for its parent; nil if it is not a deleted entry.
func describeDeleted(fd int) (*image.DeletedEntry, error) {
	var st unix.Stat_t
	link, err := os.Readlink(procfs.OwnFD(fd))
	if err := errors.Join(err, unix.Fstat(fd, &st)); err != nil || !isDeletedEntry(link, &st) {
		return nil, err
	}
	e := &image.DeletedEntry{
		MappedFile: image.MappedFile{Path: strings.TrimSuffix(link, DeletedSuffix), Dev: st.Dev, Ino: st.Ino},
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
	e.Birth, err = image.Birth(procfs.OwnFD(fd))
	return e, err
}

// checkAbove checks that e can be recreated in its old directory.
func checkAbove(root string, e *image.DeletedEntry) error {
	dir, err := OpenAbove(root, e)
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
	st, serr := procfs.ReadStatus(os.Getpid())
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

// RestoreDeleted obtains the deleted entries of want, and keeps them for Make and EnterDeleted. If
// the frozen processes in live still have all of them, those are reused. Otherwise all are
// recreated in the file tree root, since nothing can be created in a deleted directory.
//
// Expected errors: those of mkdir(2) and related calls; ENOENT when the parent directory is gone.
func (x *Restorer) RestoreDeleted(root string, want []image.DeletedEntry, live []int) error {
	if len(want) == 0 {
		return nil
	}
	x.entries = slices.Repeat([]int{-1}, len(want))
	if err := findDeleted(x, want, live); err != nil {
		return fmt.Errorf("look for what was deleted: %w", err)
	}
	if slices.Contains(x.entries, -1) || strayed(x, root, want) {
		if err := makeDeleted(x, root, want); err != nil {
			return err
		}
	}
	for i, fd := range x.entries {
		e := &want[i]
		if err := setDeleted(fd, e); err != nil {
			return fmt.Errorf("%s (deleted): %w", e.Path, err)
		}
	}
	return nil
}

// strayed reports whether the parent of a directory that was found differs from the directory now
// at the parent's path, as when the parent was deleted and has since been put back.
func strayed(x *Restorer, root string, want []image.DeletedEntry) bool {
	for i := range want {
		if e := &want[i]; e.Parent == 0 && e.Mode&unix.S_IFMT == unix.S_IFDIR {
			var is, named unix.Stat_t
			if unix.Lstat(root+filepath.Dir(e.Path)+"/.", &named) == nil &&
				(unix.Fstatat(x.entries[i], "..", &is, 0) != nil || is.Dev != named.Dev || is.Ino != named.Ino) {
				return true
			}
		}
	}
	return false
}

// setDeleted sets the owner, mode and time of an entry. An entry that already has them is left
// alone: it may belong to another user.
func setDeleted(fd int, e *image.DeletedEntry) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Uid == e.UID && st.Gid == e.GID && st.Mode == e.Mode && st.Mtim.Nano() == e.MtimeNS {
		return err
	}
	at := unix.NsecToTimespec(e.MtimeNS)
	return errors.Join(setRights(fd, e.UID, e.GID, e.Mode), unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(fd), []unix.Timespec{at, at}, 0))
}

// findDeleted looks for the entries among the descriptors and working directories of live.
func findDeleted(x *Restorer, want []image.DeletedEntry, live []int) error {
	for _, pid := range live {
		fds, err := procfs.FDs(pid)
		if err != nil {
			return err
		}
		err = takeDeleted(x, want, procfs.Path(pid, "cwd"))
		for _, fd := range fds {
			err = errors.Join(err, takeDeleted(x, want, procfs.FDPath(pid, fd)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// takeDeleted keeps the file at path if it is one of want, and the deleted directories above it.
func takeDeleted(x *Restorer, want []image.DeletedEntry, path string) error {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil || st.Nlink > 0 {
		return err
	}
	i := slices.IndexFunc(want, func(e image.DeletedEntry) bool { return e.Dev == st.Dev && e.Ino == st.Ino })
	if i < 0 || x.entries[i] >= 0 {
		return nil
	}
	if same, err := want[i].IsAt(path); err != nil || !same {
		return err
	}
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	x.entries[i], x.held = fd, append(x.held, fd)
	if err := setDeleted(fd, &want[i]); err != nil || want[i].Parent == 0 { // its mode may now deny access to ".."
		return err
	}
	return takeDeleted(x, want, path+"/..")
}

// makeDeleted creates the entries, opens them and deletes them again, children first.
func makeDeleted(x *Restorer, root string, want []image.DeletedEntry) (err error) {
	for i := range want {
		e := &want[i]
		dir, name := -1, filepath.Base(e.Path)
		if e.Parent != 0 {
			dir = x.entries[e.Parent-1]
		} else if dir, err = OpenAbove(root, e); err == nil {
			x.held = append(x.held, dir)
		}
		if err == nil {
			err = makeEntry(dir, name, e)
		}
		if errors.Is(err, unix.EEXIST) {
			name = name[:min(len(name), 200)] + ".lam-" + rand.Text()[:8]
			x.Note(job.Notef(job.NoteInfo, "%s was deleted, and another file has that name: /proc shows it with .lam- and some letters behind", e.Path))
			err = makeEntry(dir, name, e)
		}
		if err != nil {
			return fmt.Errorf("%s (deleted): %w", e.Path, err)
		}
		how := 0
		if e.Mode&unix.S_IFMT == unix.S_IFDIR {
			how = unix.AT_REMOVEDIR
		}
		defer func() { err = errors.Join(err, unix.Unlinkat(dir, name, how)) }()
		if x.entries[i], err = unix.Openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0); err != nil {
			return fmt.Errorf("%s (deleted): %w", e.Path, err)
		}
		x.held = append(x.held, x.entries[i])
	}
	return nil
}

func makeEntry(dir int, name string, e *image.DeletedEntry) error {
	switch e.Mode & unix.S_IFMT {
	case unix.S_IFLNK:
		return unix.Symlinkat(e.Link, dir, name)
	case unix.S_IFCHR:
		return unix.Mknodat(dir, name, unix.S_IFCHR|0o600, int(e.Device)) //nolint:gosec // as the kernel told it
	}
	return unix.Mkdirat(dir, name, 0o700)
}

// OpenAbove opens, with O_PATH, the directory of the file tree root in which e is recreated. Only
// a directory refers to its parent: for other entries the nearest existing ancestor will do.
//
// Expected errors: those of image.OpenPath.
func OpenAbove(root string, e *image.DeletedEntry) (int, error) {
	for path := filepath.Dir(e.Path); ; path = filepath.Dir(path) {
		fd, err := image.OpenPath(root, path, unix.O_PATH|unix.O_DIRECTORY, 0)
		if !errors.Is(err, unix.ENOENT) || e.Mode&unix.S_IFMT == unix.S_IFDIR || path == "/" {
			return fd, err
		}
	}
}

// openDeleted makes a description of a deleted entry.
func openDeleted(x *Restorer, d *image.Description) (int, error) {
	return unix.Open(procfs.OwnFD(x.entries[d.Entry-1]), d.OpenFlags()&^unix.O_NOFOLLOW, 0) // the path is a link
}

// EnterDeleted restores the working directory of process p if that directory is deleted; Restore
// handles all other working directories.
//
// Expected errors: those of ptrace.Frozen.Receive and of fchdir(2).
func (x *Restorer) EnterDeleted(ctx context.Context, f *ptrace.Frozen, p *image.Process) error {
	if p.CwdEntry == 0 {
		return nil
	}
	enter := func(b *ptrace.Batch, dir uint64) *ptrace.Call { return b.Call(unix.SYS_FCHDIR, dir) }
	return during("working directory "+p.Cwd, f.InjectWith(ctx, x.entries[p.CwdEntry-1], enter))
}
