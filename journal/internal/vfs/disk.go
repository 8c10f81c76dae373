package vfs

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// Disk makes the journal's own changes to the file system.
type Disk struct {
	Before func(op string) error // for tests: an error simulates the death of this process
}

// Do makes a change, repeats it after EINTR, and reports progress. op names it for Before.
func (d Disk) Do(op string, call func() error) error {
	if d.Before != nil {
		if err := d.Before(op); err != nil {
			return err
		}
	}
	for {
		if err := call(); err != unix.EINTR {
			if err == nil {
				progress.Made()
			}
			return err
		}
	}
}

// Mkdir makes a directory for us alone, whatever the umask. An existing directory is no error.
func (d Disk) Mkdir(dir int, name string) error {
	err := d.Do("mkdir", func() error { return unix.Mkdirat(dir, name, 0o700) })
	if err == unix.EEXIST {
		return nil
	}
	if err != nil {
		return err
	}
	return d.Chmod(dir, name, 0o700)
}

// Mknod is mknodat(2).
func (d Disk) Mknod(dir int, name string, mode uint32) error {
	return d.Do("create", func() error { return unix.Mknodat(dir, name, mode, 0) })
}

// Symlink is symlinkat(2).
func (d Disk) Symlink(text string, dir int, name string) error {
	return d.Do("symlink", func() error { return unix.Symlinkat(text, dir, name) })
}

// Link is linkat(2).
func (d Disk) Link(from int, old string, to int, name string) error {
	return d.Do("link", func() error { return unix.Linkat(from, old, to, name, 0) })
}

// Rename is renameat2(2).
func (d Disk) Rename(from int, old string, to int, name string, flags uint) error {
	if flags != 0 {
		return d.Do("exchange", func() error { return unix.Renameat2(from, old, to, name, flags) })
	}
	return d.Do("rename", func() error { return unix.Renameat(from, old, to, name) })
}

// Unlink is unlinkat(2), for a file that is no directory.
func (d Disk) Unlink(dir int, name string) error {
	return d.Do("unlink", func() error { return unix.Unlinkat(dir, name, 0) })
}

func (d Disk) rmdir(dir int, name string) error {
	return d.Do("rmdir", func() error { return unix.Unlinkat(dir, name, unix.AT_REMOVEDIR) })
}

// Chmod is fchmodat(2).
func (d Disk) Chmod(dir int, name string, mode uint32) error {
	return d.Do("chmod", func() error { return unix.Fchmodat(dir, name, mode, 0) })
}

// Truncate is ftruncate(2).
func (d Disk) Truncate(f *os.File, size int64) error {
	return d.Do("truncate", func() error { return unix.Ftruncate(int(f.Fd()), size) })
}

// Write writes all of b at an offset.
func (d Disk) Write(f *os.File, b []byte, at int64) error {
	return d.Do("write", func() error {
		_, err := f.WriteAt(b, at)
		return err
	})
}

// Create makes a file that only we may read, whatever the umask.
func (d Disk) Create(dir int, name string, flags int) (*os.File, error) {
	var fd int
	err := d.Do("create", func() (err error) {
		fd, err = unix.Openat(dir, name, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC|unix.O_NOFOLLOW|flags, 0o600)
		return err
	})
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), name)
	if err := unix.Fchmod(fd, 0o600); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// Touch creates a file and closes it.
func (d Disk) Touch(dir int, name string) error {
	f, err := d.Create(dir, name, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// List returns what is in a directory, as the file server knows it.
func List(dir int, name string) ([]string, error) {
	if name == "" {
		name = "."
	}
	_, _ = StatFresh(dir, name)
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), name)
	defer func() { _ = f.Close() }()
	return f.Readdirnames(-1)
}

// RemoveAll removes a file, or a directory with all that is in it. A missing file is no error.
// Nodes that end the job at the same moment still add entries, each a few, so it lists again while that happens.
func (d Disk) RemoveAll(dir int, name string) error {
	const passes = 100
	for range passes {
		if err := d.removeListed(dir, name); !errors.Is(err, errRefilled) {
			return err
		}
	}
	return unix.ENOTEMPTY
}

var errRefilled = errors.New("entries were added during the removal")

// removeListed is one pass of RemoveAll.
func (d Disk) removeListed(dir int, name string) error {
	err := d.Unlink(dir, name)
	if err == nil || Vanished(err) {
		return nil
	}
	if err != unix.EISDIR && err != unix.EPERM {
		return err
	}
	names, err := List(dir, name)
	if errors.Is(err, unix.EACCES) {
		if err := d.Chmod(dir, name, 0o700); err != nil && !Vanished(err) {
			return err
		}
		names, err = List(dir, name)
	}
	if Vanished(err) { // even during the listing: another node is removing it too
		return nil
	}
	if err != nil {
		return err
	}
	sub, err := unix.Openat(dir, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if Vanished(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(sub) }()
	if len(names) > 0 && unix.Faccessat(sub, ".", unix.W_OK|unix.X_OK, unix.AT_EACCESS) != nil {
		_ = d.Chmod(dir, name, 0o700)
	}
	var errs []error
	for _, n := range names {
		errs = append(errs, d.RemoveAll(sub, n))
	}
	switch err := d.rmdir(dir, name); {
	case errors.Is(err, unix.ENOTEMPTY) && errors.Join(errs...) == nil:
		return errRefilled
	case !Vanished(err):
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// MoveDir moves a file, or a directory that may be protected against changes.
func (d Disk) MoveDir(from int, old string, f File, to int, name string) error {
	err := d.Rename(from, old, to, name, 0)
	// BeeGFS refuses to move a file that any client has open, but links it.
	if (errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV)) && !f.Is(unix.S_IFDIR) && !IsSilly(old) && d.Link(from, old, to, name) == nil {
		return d.Unlink(from, old)
	}
	if !errors.Is(err, unix.EACCES) || !f.Is(unix.S_IFDIR) || f.Stat.Mode&0o200 != 0 {
		return err
	}
	if d.Chmod(from, old, uint32(f.Stat.Mode&0o7777|0o700)) != nil {
		return err
	}
	if err = d.Rename(from, old, to, name, 0); err != nil {
		_ = d.Chmod(from, old, uint32(f.Stat.Mode&0o7777))
	}
	return err
}

// OpenToRead opens a file that its owner may have no right to read.
func (d Disk) OpenToRead(name string) (*os.File, error) {
	return filesys.OpenToRead(name, func(name string, mode uint32) error { return d.Chmod(unix.AT_FDCWD, name, mode) })
}

// IsEmpty is false when that is not known.
func IsEmpty(dir int, name string) bool {
	_, _ = StatFresh(dir, name)
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return Vanished(err)
	}
	f := os.NewFile(uintptr(fd), name)
	defer func() { _ = f.Close() }()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
