// Package statefile keeps small files that a program reads after its restart: they are
// replaced as a whole, so that a crash leaves the old or the new one, and locked by name.
// Format gives them a version.
package statefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// unfinished is the pattern of names that files have before they are renamed.
const unfinished = ".new-*"

// Unfinished lists what crashes have left of calls of Replace in the directory of
// path.
func Unfinished(path string) ([]string, error) {
	return filepath.Glob(filepath.Join(filepath.Dir(path), unfinished))
}

// Replace replaces the file path by data, durably: under another name first, which
// is renamed when it is on disk. Only its owner may read it.
func Replace(path string, data []byte) error {
	err := WriteWhole(path, unfinished, func(f *os.File) error {
		_, err := f.Write(data)
		return errors.Join(err, f.Sync())
	})
	if err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// WriteWhole gives the name path to a new file once write has filled it. Until then it has one that os.CreateTemp makes of
// pattern, in the same directory. Nothing is synced.
func WriteWhole(path, pattern string, write func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), pattern)
	if err != nil {
		return err
	}
	if err = errors.Join(write(f), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// ReplaceJSON is Replace with v as JSON, indented for people.
func ReplaceJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", filepath.Base(path), err)
	}
	return Replace(path, append(b, '\n'))
}

// SyncDir makes the names in a directory durable.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// ErrLocked says that a lock is held already.
var ErrLocked = errors.New("locked")

// ErrNoLocks says that a file system does not support locks.
var ErrNoLocks = errors.New("its file system has no locks (Lustre needs the mount option flock, NFS its lock service)")

// Lock opens path, creating it, and takes an exclusive lock on it without
// waiting. The lock lives as long as any duplicate of the returned file is open,
// in whatever process.
//
// Expected errors: ErrLocked; ErrNoLocks; those of open(2) and flock(2).
func Lock(path string) (*os.File, error) {
	for {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return nil, err
		}
		if err := lockBoth(f); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		// The previous owner may have removed the file between open and flock;
		// a lock on a nameless file excludes nobody.
		mine, err1 := f.Stat()
		named, err2 := os.Stat(path)
		if err1 == nil && err2 == nil && os.SameFile(mine, named) {
			return f, nil
		}
		if err := errors.Join(err1, f.Close()); err != nil {
			return nil, err
		}
	}
}

// IsLocked reports whether the lock of path is held. A missing file is not locked.
func IsLocked(path string) (bool, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	err = lockBoth(f)
	if errors.Is(err, ErrLocked) {
		return true, f.Close()
	}
	return false, errors.Join(err, f.Close())
}

// lockBoth takes the two kinds of lock: GPFS shares only that of fcntl(2) between nodes, and earlier releases know only
// that of flock(2). On a file system that maps one onto the other, they may exclude each other, and one is enough.
func lockBoth(f *os.File) error {
	set := func(kind int16) error { return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind}) }
	if err := set(unix.F_WRLCK); errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("%s: %w", f.Name(), ErrLocked)
	}
	err := flock(f)
	if errors.Is(err, ErrLocked) && set(unix.F_UNLCK) == nil {
		if err = flock(f); err == nil {
			_ = set(unix.F_WRLCK) // in case another holder has just left
		}
	}
	return err
}

func flock(f *os.File) error {
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EWOULDBLOCK):
			return fmt.Errorf("%s: %w", f.Name(), ErrLocked)
		case errors.Is(err, errors.ErrUnsupported), errors.Is(err, unix.ENOLCK):
			return fmt.Errorf("lock %s: %w: %w", f.Name(), err, ErrNoLocks)
		default:
			return fmt.Errorf("flock %s: %w", f.Name(), err)
		}
	}
}
