package message

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Bound is the name of a live socket, with the file that was made for it: the path may lead to
// the socket of another program by now.
type Bound struct {
	Name string
	Ino  uint32 // its lower bits
}

// bind gives a socket its name.
func (x *Unix) bind(k *UnixSocket) error {
	w := k.Want
	switch {
	case len(w.Name) == 0:
		return nil
	case w.Name[0] == 0:
		return x.taken(x.Abstract.Bind(x.sys, k.File.FD(), w.Name))
	case w.Aside:
		return x.bindAside(k)
	case w.Deleted:
		return x.where(w.Name, w.NameDir, func(path string) error { return x.bindAndDelete(k, path) })
	}
	return x.where(w.Name, w.NameDir, func(path string) error {
		if err := x.bindPath(k, path); err != nil {
			return err
		}
		return unix.Chmod(path, w.Mode)
	})
}

// bindPath binds k to its name, which we reach by path.
func (x *Unix) bindPath(k *UnixSocket, path string) error {
	if err := x.clear(path); err != nil {
		return err
	}
	if path != string(k.Want.Name) {
		return x.taken(x.BindInside(k.File.FD(), k.Want.Name))
	}
	return x.taken(x.sys.UnixBind(k.File.FD(), k.Want.Name))
}

// bindAndDelete binds a socket to a path that no longer led to it, then removes the file and the
// directories that it had to create. The file stays open, so that others can still connect to the
// socket, even when another socket gets the path.
func (x *Unix) bindAndDelete(k *UnixSocket, path string) (err error) {
	made, err := makeDirs(filepath.Dir(path))
	defer func() {
		for _, dir := range slices.Backward(made) {
			err = errors.Join(err, unix.Rmdir(dir))
		}
	}()
	if err != nil {
		return err
	}
	if err := x.bindPath(k, path); err != nil {
		return err
	}
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err == nil {
		x.files[k] = x.store.Keep(fd)
	}
	return errors.Join(err, unix.Unlink(path))
}

// makeDirs makes dir and those above it that are missing, and returns what it made, from
// the top.
func makeDirs(dir string) (made []string, err error) {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
		return nil, err
	}
	if made, err = makeDirs(filepath.Dir(dir)); err != nil {
		return made, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return made, err
	}
	return append(made, dir), nil
}

// reach runs fn with a name that leads to k.
func (x *Unix) reach(k *UnixSocket, fn func(name []byte) error) error {
	if file, ok := x.files[k]; ok {
		return fn([]byte("/proc/self/fd/" + strconv.Itoa(file.FD())))
	}
	return x.where(k.Want.Name, k.Want.NameDir, func(path string) error { return fn([]byte(path)) })
}

// dial connects the socket fd to k.
func (x *Unix) dial(fd int, k *UnixSocket) error {
	err := x.reach(k, func(name []byte) error { return x.sys.UnixConnect(fd, name) })
	if err != nil {
		return fmt.Errorf("connect to %q: %w", bytes.ReplaceAll(k.Want.Name, []byte{0}, []byte{'@'}), err)
	}
	return nil
}

// where runs fn in a context in which path leads where name, relative to dir, does for the processes.
// They may have mounts of their own. A path that those mounts do not affect is reached directly, as
// an ordinary user may not enter the root of a program.
func (x *Unix) where(name []byte, dir string, fn func(path string) error) error {
	if len(name) == 0 || name[0] == 0 {
		return fn(string(x.Abstract.Actual(name)))
	}
	path := string(name)
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	root, above := x.root, filepath.Dir(path)
	there, err2 := os.Stat(root + above)
	for errors.Is(err2, fs.ErrNotExist) && above != filepath.Dir(above) { // it was deleted
		above = filepath.Dir(above)
		there, err2 = os.Stat(root + above)
	}
	here, err := os.Stat(above)
	if err == nil && err2 == nil && os.SameFile(here, there) {
		root = ""
	}
	path = string(name)
	if x.BindInside != nil && errors.Is(kernel.InDirectory(root, "", func() error { return nil }), unix.EPERM) {
		root, dir, path = "", root+dir, strings.TrimLeft(path, "/")
		if name[0] == '/' {
			dir = x.root
		}
	}
	return kernel.InDirectory(root, dir, func() error { return fn(path) })
}

func (x *Unix) taken(err error) error {
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("another program has the name: %w", err)
	}
	return err
}

// clear removes the file that a socket left behind, unless a live socket answers there.
func (x *Unix) clear(path string) error {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFSOCK {
		return nil //nolint:nilerr // bind tells
	}
	if !x.mine[Bound{path, uint32(st.Ino)}] { //nolint:gosec // what the kernel tells of it
		fd, err := x.sys.NewSocket(unix.AF_UNIX, unix.SOCK_DGRAM)
		if err != nil {
			return err
		}
		err = x.sys.Connect(fd, &unix.SockaddrUnix{Name: path})
		if cerr := x.sys.Close(fd); cerr != nil {
			return cerr
		}
		if !errors.Is(err, unix.ECONNREFUSED) { // it lives: connected, or EPROTOTYPE
			return nil
		}
	}
	return unix.Unlink(path)
}
