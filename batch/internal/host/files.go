package host

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// RemoveAll removes path with all that is in it, also from directories that their owner
// made read-only, as archives and caches have them.
func RemoveAll(path string) error {
	err := os.RemoveAll(path)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	_ = filepath.WalkDir(path, func(p string, e fs.DirEntry, err error) error { //nolint:errcheck // RemoveAll reports what is left
		if err == nil && e.IsDir() {
			_ = os.Chmod(p, 0o700)
		}
		return nil
	})
	return os.RemoveAll(path)
}

// Empty removes all that is in a directory.
func Empty(dir string) error {
	all, err := os.ReadDir(dir)
	for _, e := range all {
		err = errors.Join(err, RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}

// Resolved returns path without symbolic links, or as it is if it does not exist.
func Resolved(path string) string {
	plain, _ := filepath.EvalSymlinks(path)
	return cmp.Or(plain, path)
}

// Writable reports whether files can be made in dir.
func Writable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }

// HomeDir returns the user's home directory without links, "" if there is none.
func HomeDir() string {
	home, err := os.UserHomeDir()
	if err == nil {
		home, _ = filepath.EvalSymlinks(home)
	}
	return home
}

// HasBytes reports whether a file exists and is not empty.
func HasBytes(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Size() > 0
}

// Name returns the host name, for people.
func Name() string {
	name, err := os.Hostname()
	if err != nil {
		return "?"
	}
	return name
}

// IsFull reports whether a disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// DirID returns what identifies a directory under any name and on any node; "" if nothing does.
func DirID(dir string) string {
	var st unix.Stat_t
	birth, err := image.Birth(dir)
	if err != nil || birth == "" || unix.Stat(dir, &st) != nil {
		return ""
	}
	return fmt.Sprint(st.Ino, " ", birth)
}

// GitIgnore has git ignore a directory. No job depends on that.
func GitIgnore(dir string) {
	if path := filepath.Join(dir, ".gitignore"); !HasBytes(path) {
		_ = os.WriteFile(path, []byte("*\n"), 0o600)
	}
}
