package process

import (
	"errors"

	"golang.org/x/sys/unix"
)

// InitNamespaces is the directory with the namespaces of a program's init, in the
// program's file tree.
const InitNamespaces = "/proc/1/ns"

// openNamespace opens the namespace of description id, which is init's namespace of that kind.
func (x *Descriptions) openNamespace(id int) (int, error) {
	dir, err := x.Find(id, InitNamespaces)
	if err != nil {
		return -1, err
	}
	d := &x.Want[id-1]
	fd, err := unix.Openat(dir, d.Path, d.OpenFlags(), 0)
	return fd, errors.Join(err, unix.Close(dir))
}
