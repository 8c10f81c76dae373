package process

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// InitNamespaces is the directory with the namespaces of a program's init, in the
// program's file tree.
const InitNamespaces = "/proc/1/ns"

// openNamespace opens the namespace of description id, which is init's namespace of that kind.
func (x *Descriptions) openNamespace(d *image.Description) (int, error) {
	dir, err := x.find(InitNamespaces)
	if err != nil {
		return -1, err
	}
	fd, err := unix.Openat(dir, d.Path, d.OpenFlags(), 0)
	return fd, errors.Join(err, unix.Close(dir))
}
