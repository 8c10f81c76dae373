package journal

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/progress"
)

// disk makes the journal's own changes to the file system.
type disk struct {
	before func(op string) error // for tests: an error simulates the death of this process
}

// do makes a change, repeats it after EINTR, and reports progress. op names it for Before.
func (d disk) do(op string, call func() error) error {
	if d.before != nil {
		if err := d.before(op); err != nil {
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

// mkdir makes a directory for us alone, whatever the umask. An existing directory is no error.
func (d disk) mkdir(dir int, name string) error {
	err := d.do("mkdir", func() error { return unix.Mkdirat(dir, name, 0o700) })
	if err == unix.EEXIST {
		return nil
	}
	if err != nil {
		return err
	}
	return d.chmod(dir, name, 0o700)
}

// mknod is mknodat(2).
func (d disk) mknod(dir int, name string, mode uint32) error {
	return d.do("create", func() error { return unix.Mknodat(dir, name, mode, 0) })
}

// symlink is symlinkat(2).
func (d disk) symlink(text string, dir int, name string) error {
	return d.do("symlink", func() error { return unix.Symlinkat(text, dir, name) })
}

// link is linkat(2).
func (d disk) link(from int, old string, to int, name string) error {
	return d.do("link", func() error { return unix.Linkat(from, old, to, name, 0) })
}

// rename is renameat2(2).
func (d disk) rename(from int, old string, to int, name string, flags uint) error {
	if flags != 0 {
		return d.do("exchange", func() error { return unix.Renameat2(from, old, to, name, flags) })
	}
	return d.do("rename", func() error { return unix.Renameat(from, old, to, name) })
}

// unlink is unlinkat(2), for a file that is no directory.
func (d disk) unlink(dir int, name string) error {
	return d.do("unlink", func() error { return unix.Unlinkat(dir, name, 0) })
}

func (d disk) rmdir(dir int, name string) error {
	return d.do("rmdir", func() error { return unix.Unlinkat(dir, name, unix.AT_REMOVEDIR) })
}

// chmod is fchmodat(2).
func (d disk) chmod(dir int, name string, mode uint32) error {
	return d.do("chmod", func() error { return unix.Fchmodat(dir, name, mode, 0) })
}

// truncate is ftruncate(2).
func (d disk) truncate(f *os.File, size int64) error {
	return d.do("truncate", func() error { return unix.Ftruncate(int(f.Fd()), size) })
}

// write writes all of b at an offset.
func (d disk) write(f *os.File, b []byte, at int64) error {
	return d.do("write", func() error {
		_, err := f.WriteAt(b, at)
		return err
	})
}

// create makes a file that only we may read, whatever the umask.
func (d disk) create(dir int, name string, flags int) (*os.File, error) {
	var fd int
	err := d.do("create", func() (err error) {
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

// touch creates a file and closes it.
func (d disk) touch(dir int, name string) error {
	f, err := d.create(dir, name, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// list returns what is in a directory, as the file server knows it.
func list(dir int, name string) ([]string, error) {
	if name == "" {
		name = "."
	}
	_, _ = fresh(dir, name)
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), name)
	defer func() { _ = f.Close() }()
	return f.Readdirnames(-1)
}

// removeAll removes a file, or a directory with all that is in it. A missing file is no error.
// Nodes that end the job at the same moment still add entries, each a few, so it lists again while that happens.
func (d disk) removeAll(dir int, name string) error {
	const passes = 100
	for range passes {
		if err := d.removeListed(dir, name); !errors.Is(err, errRefilled) {
			return err
		}
	}
	return unix.ENOTEMPTY
}

var errRefilled = errors.New("entries were added during the removal")

// removeListed is one pass of removeAll.
func (d disk) removeListed(dir int, name string) error {
	err := d.unlink(dir, name)
	if err == nil || vanished(err) {
		return nil
	}
	if err != unix.EISDIR && err != unix.EPERM {
		return err
	}
	names, err := list(dir, name)
	if err == unix.EACCES {
		if err := d.chmod(dir, name, 0o700); err != nil && !vanished(err) {
			return err
		}
		names, err = list(dir, name)
	}
	if vanished(err) { // even during the listing: another node is removing it too
		return nil
	}
	if err != nil {
		return err
	}
	sub, err := unix.Openat(dir, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if vanished(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(sub) }()
	if len(names) > 0 && unix.Faccessat(sub, ".", unix.W_OK|unix.X_OK, unix.AT_EACCESS) != nil {
		_ = d.chmod(dir, name, 0o700)
	}
	var errs []error
	for _, n := range names {
		errs = append(errs, d.removeAll(sub, n))
	}
	switch err := d.rmdir(dir, name); {
	case errors.Is(err, unix.ENOTEMPTY) && errors.Join(errs...) == nil:
		return errRefilled
	case !vanished(err):
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// moveDir moves a file, or a directory that may be protected against changes.
func (d disk) moveDir(from int, old string, f file, to int, name string) error {
	err := d.rename(from, old, to, name, 0)
	if err != unix.EACCES || !f.is(unix.S_IFDIR) || f.st.Mode&0o200 != 0 {
		return err
	}
	if d.chmod(from, old, uint32(f.st.Mode&0o7777|0o700)) != nil {
		return err
	}
	if err = d.rename(from, old, to, name, 0); err != nil {
		_ = d.chmod(from, old, uint32(f.st.Mode&0o7777))
	}
	return err
}

// openToRead opens a file that its owner may have no right to read.
func (d disk) openToRead(name string) (*os.File, error) {
	return filesys.OpenToRead(name, func(name string, mode uint32) error { return d.chmod(unix.AT_FDCWD, name, mode) })
}

// isEmpty is false when that is not known.
func isEmpty(dir int, name string) bool {
	_, _ = fresh(dir, name)
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return vanished(err)
	}
	f := os.NewFile(uintptr(fd), name)
	defer func() { _ = f.Close() }()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
