package message

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// locate asks the kernel for the file of socket fd, whose name does not resolve to it from the
// working directory. It records in u the directory that the socket was bound in, or that the file
// was deleted. It reports whether that worked; the kernel answers only root, and pods.
// Source: SIOCUNIXFILE in linux/un.h.
func locate(fd int, u *image.UnixEnd, root string) (bool, error) {
	const unixFile = 0x89e0
	file, err := unix.IoctlRetInt(fd, unixFile)
	if errors.Is(err, unix.EPERM) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer func() { _ = unix.Close(file) }() // O_PATH
	var st, named unix.Stat_t
	link, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(file))
	if err := errors.Join(err, unix.Fstat(file, &st)); err != nil {
		return false, err
	}
	if st.Nlink == 0 && !accepted(u) && os.Geteuid() == 0 { // bindAside needs chroot(2)
		u.Deleted, u.Aside = true, true
		return true, nil
	}
	name := string(u.Name)
	dir, ok := strings.CutSuffix(link, "/"+filepath.Clean(name))
	if !ok || !filepath.IsLocal(name) || unix.Lstat(root+dir+"/"+name, &named) != nil || named.Dev != st.Dev || named.Ino != st.Ino {
		return false, nil
	}
	u.NameDir, u.Mode = filepath.Clean(dir+"/"), st.Mode&0o7777
	return true, nil
}

// bindAside is bindAndDelete for a name that cannot be bound in its original place. A socket keeps
// only the text of its name, so it is bound in a temporary file tree.
func (x *Unix) bindAside(k *UnixSocket) error {
	tree, err := os.MkdirTemp("", "lam-socket-")
	if err != nil {
		return err
	}
	return errors.Join(kernel.InDirectory(tree, "/", func() error { return x.bindAndDelete(k, string(k.Want.Name)) }), os.RemoveAll(tree))
}
