package process

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/placement"
)

// MakeObject creates the memory or file that o describes, without contents, in the file tree root.
// For an object in /dev/shm, or a file that is saved with its contents, an existing file of that
// name is reused.
//
// Expected errors: those of memfd_create(2) and of image.OpenPath.
func MakeObject(root string, o *image.Object) (fd int, err error) {
	switch o.Kind {
	case image.ObjectAnon:
		return unix.MemfdCreate("shared-anon", unix.MFD_CLOEXEC)
	case image.ObjectMemfd:
		flags := o.Flags | unix.MFD_CLOEXEC
		if o.Seals&^unix.F_SEAL_EXEC != unix.F_SEAL_SEAL { // a memfd that cannot be sealed starts with just this seal
			flags |= unix.MFD_ALLOW_SEALING
		}
		return unix.MemfdCreate(o.Name, flags)
	case image.ObjectDeleted:
		if o.SharedPath != "" {
			_ = os.MkdirAll(root+filepath.Dir(o.SharedPath), 0o700) // the open reports the error
			return image.OpenPath(root, o.SharedPath, unix.O_RDWR|unix.O_CREAT, 0o600)
		}
		return makeDeleted(func(path string, flags int, mode uint32) (int, error) { return image.OpenPath(root, path, flags, mode) }, o)
	case image.ObjectShm, image.ObjectMapped:
		fd, err := image.OpenPath(root, o.Name, unix.O_RDWR|unix.O_NONBLOCK, 0)
		if !errors.Is(err, unix.ENOENT) {
			return fd, err
		}
		if fd, err = image.OpenPath(root, o.Name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL, 0o600); err != nil {
			return -1, err
		}
		if err := unix.Fchmod(fd, o.Mode&0o7777); err != nil {
			return -1, errors.Join(err, unix.Close(fd))
		}
		return fd, nil
	}
	return -1, fmt.Errorf("%w: kind of object %q is not supported", image.ErrMismatch, o.Kind)
}

// makeDeleted creates a file without a name in the directory that o was in or the nearest above, or else in memory.
func makeDeleted(open OpenPath, o *image.Object) (int, error) {
	dir, mode := filepath.Dir(o.Name), o.Mode&0o777
	fd, err := open(dir, unix.O_RDWR|unix.O_TMPFILE, mode)
	for (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		fd, err = open(dir, unix.O_RDWR|unix.O_TMPFILE, mode)
	}
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EISDIR) {
		fd, err = createAndUnlink(open, filepath.Join(dir, ".lam-deleted-"+rand.Text()), mode)
	}
	switch {
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EPERM),
		errors.Is(err, unix.ENOENT),                             // its directory may be gone, too
		errors.Is(err, unix.EACCES), errors.Is(err, unix.EROFS): // a program that the system's packages have replaced
		return unix.MemfdCreate(filepath.Base(o.Name), unix.MFD_CLOEXEC)
	}
	return fd, err
}

// createAndUnlink replaces O_TMPFILE, which Lustre lacks. It fails with EOPNOTSUPP where an open file keeps
// a hidden name, as on NFS: a crash would leave that name behind.
func createAndUnlink(open OpenPath, path string, mode uint32) (int, error) {
	fd, err := open(path, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL, mode)
	if err != nil {
		return -1, err
	}
	err = InPlace(open, path, func(dir int, name string) error { return unix.Unlinkat(dir, name, 0) })
	var st unix.Stat_t
	if err == nil && (unix.Fstat(fd, &st) != nil || st.Nlink > 0) {
		err = unix.EOPNOTSUPP
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// SetOwner sets the owner, mode and time of an unnamed object, after writing its contents has
// changed them. If the owner may not be set, the object stays with the user of the restart.
func SetOwner(fd int, o *image.Object) error {
	m := o.Owner
	if m == nil {
		return nil
	}
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	if err == nil && (st.Uid != m.UID || st.Gid != m.GID) {
		if err = unix.Fchown(fd, int(m.UID), int(m.GID)); errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL) {
			err = nil
		}
	}
	if err == nil && st.Mode&0o7777 != o.Mode {
		err = unix.Fchmod(fd, o.Mode)
	}
	if err == nil && st.Mtim.Nano() != m.MtimeNS { // it may be another user's
		at := unix.NsecToTimespec(m.MtimeNS)
		err = unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(fd), []unix.Timespec{at, at}, 0)
	}
	if err != nil {
		return fmt.Errorf("owner, mode and time: %w", err)
	}
	return nil
}

// Seal applies the seals of a memfd, once its contents are written.
func Seal(fd int, o *image.Object) error {
	seals := o.Seals &^ unix.F_SEAL_EXEC
	if o.Kind != image.ObjectMemfd || seals == 0 || seals == unix.F_SEAL_SEAL {
		return nil
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, seals); err != nil {
		return fmt.Errorf("seal: %w", err)
	}
	return nil
}

// Permit is asked right before the length or the contents of a named file are put back, and forbids that
// with an error: a way back may take so long that others have taken the program's place. Nil allows all.
type Permit func(path string) error

func (p Permit) ask(path string) error {
	if p == nil {
		return nil
	}
	return p(path)
}

// WriteObject sets the length, holes and data of the file of o. kept lists the pages that have data, in
// ascending order, and each supplies that data. The file is never empty in between, as other
// processes may have it open.
func WriteObject(fd int, o *image.Object, may Permit, kept []kernel.Range, each func(fn func(off uint64, data []byte) error) error) error {
	if o.Kind != image.ObjectMapped { // nobody else has it
		may = nil
	}
	if err := may.ask(o.Name); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if st.Size != o.Size {
		if err := unix.Ftruncate(fd, o.Size); err != nil {
			return fmt.Errorf("set length: %w", err)
		}
	}
	at := uint64(0)
	hole := func(end uint64) error {
		if end <= at || int64(at) >= st.Size { // what was added above is a hole
			return nil
		}
		if err := filesys.ZeroRange(fd, int64(at), int64(end)); err != nil {
			return fmt.Errorf("punch hole: %w", err)
		}
		return nil
	}
	for _, r := range kept {
		if err := hole(r.Start); err != nil {
			return err
		}
		at = r.End
	}
	if err := hole((uint64(o.Size) + image.PageSize - 1) &^ (image.PageSize - 1)); err != nil {
		return err
	}
	write := func(off uint64, data []byte) error {
		for len(data) > 0 {
			n, err := unix.Pwrite(fd, data, int64(off))
			if err != nil {
				return fmt.Errorf("write: %w", err)
			}
			data, off = data[n:], off+uint64(n)
		}
		return nil
	}
	nodes := placement.Of(o.Placement)
	return each(func(off uint64, data []byte) error {
		if err := may.ask(o.Name); err != nil {
			return err
		}
		return nodes.Write(off, data[:min(uint64(len(data)), uint64(o.Size)-min(off, uint64(o.Size)))], write)
	})
}

// MovedSuffix is appended to the name of a file that must not be where it is.
const MovedSuffix = ".lam-moved"

// MoveAway renames a file of the tree root that was not there at the epoch, and tells note: a
// program would replay such a journal as its own.
//
// Expected errors: those of rename(2).
func MoveAway(root, name string, note func(job.Note)) error {
	var st unix.Stat_t
	if err := unix.Lstat(root+name, &st); errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	to := name + MovedSuffix
	for n := 2; unix.Lstat(root+to, &st) == nil; n++ { // of an earlier rollback
		to = fmt.Sprint(name, MovedSuffix, "-", n)
	}
	if err := os.Rename(root+name, root+to); err != nil {
		return err
	}
	note(job.Notef(job.NoteInfo, "%s did not exist at the epoch: renamed to %s", name, to))
	return nil
}
