package process

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// RestoreDeleted obtains the deleted entries of want, and keeps them for Make and EnterDeleted. If
// the frozen processes in live still have all of them, those are reused. Otherwise all are
// recreated in the file tree root, since nothing can be created in a deleted directory.
//
// Expected errors: those of mkdir(2) and related calls; ENOENT when the parent directory is gone.
func (x *Descriptions) RestoreDeleted(root string, want []image.DeletedEntry, live []int) error {
	if len(want) == 0 {
		return nil
	}
	x.entries = slices.Repeat([]int{-1}, len(want))
	if err := x.findDeleted(want, live); err != nil {
		return fmt.Errorf("look for what was deleted: %w", err)
	}
	if slices.Contains(x.entries, -1) || x.strayed(root, want) {
		if err := x.makeDeleted(root, want); err != nil {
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
func (x *Descriptions) strayed(root string, want []image.DeletedEntry) bool {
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
	return errors.Join(setRights(fd, e.UID, e.GID, e.Mode), unix.UtimesNanoAt(unix.AT_FDCWD, self(fd), []unix.Timespec{at, at}, 0))
}

// findDeleted looks for the entries among the descriptors and working directories of live.
func (x *Descriptions) findDeleted(want []image.DeletedEntry, live []int) error {
	for _, pid := range live {
		fds, err := proc.FDs(pid)
		if err != nil {
			return err
		}
		dir := "/proc/" + strconv.Itoa(pid)
		err = x.takeDeleted(want, dir+"/cwd")
		for _, fd := range fds {
			err = errors.Join(err, x.takeDeleted(want, dir+"/fd/"+strconv.Itoa(fd)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// takeDeleted keeps the file at path if it is one of want, and the deleted directories above it.
func (x *Descriptions) takeDeleted(want []image.DeletedEntry, path string) error {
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
	return x.takeDeleted(want, path+"/..")
}

// makeDeleted creates the entries, opens them and deletes them again, children first.
func (x *Descriptions) makeDeleted(root string, want []image.DeletedEntry) (err error) {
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
func (x *Descriptions) openDeleted(d *image.Description) (int, error) {
	return unix.Open(self(x.entries[d.Entry-1]), d.OpenFlags()&^unix.O_NOFOLLOW, 0) // the path is a link
}

// EnterDeleted restores the working directory of process p if that directory is deleted; Restore
// handles all other working directories.
//
// Expected errors: those of proc.Frozen.Receive and of fchdir(2).
func (x *Descriptions) EnterDeleted(ctx context.Context, f *proc.Frozen, p *image.Process) error {
	if p.CwdEntry == 0 {
		return nil
	}
	theirs, err := f.Receive(ctx, x.entries[p.CwdEntry-1:p.CwdEntry])
	if err == nil {
		b := f.Batch(f.Leader())
		enter := b.Call(unix.SYS_FCHDIR, uint64(theirs[0])) //nolint:gosec // a descriptor
		closed := b.Call(unix.SYS_CLOSE, uint64(theirs[0])) //nolint:gosec // likewise
		err = errors.Join(b.RunAll(ctx), enter.Err(), closed.Err())
	}
	if err != nil {
		return fmt.Errorf("working directory %s: %w", p.Cwd, err)
	}
	return nil
}
