package fdkind

import (
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

var namespaceKind = Kind{
	Name: image.FDNamespace,
	Match: func(t *Inventory, o *Descriptor) (bool, error) {
		return isFile(o) && (ownNamespace(o) != "" || t.Containers.Namespace(o.Link) != 0), nil
	},
	Capture: func(t *Inventory, d *Description, o *Descriptor) error {
		d.Path, _, _ = strings.Cut(o.Link, ":")
		d.Container = t.Containers.Namespace(o.Link)
		return nil
	},
	Create: openNamespace,
}

// InitNamespaces is the directory with the namespaces of a program's init, in the
// program's file tree.
const InitNamespaces = "/proc/1/ns"

// ownNamespace returns the kind of namespace, such as "net", if o refers to a namespace that both its
// process and that process's init are in; otherwise "". After a restart the descriptor refers to their
// new namespace. Time namespaces are excluded: a restart gives the program a different one from init's.
func ownNamespace(o *Descriptor) string {
	kind, _, ok := strings.Cut(o.Link, ":[")
	if !ok || strings.Contains(kind, "/") || kind == "time" {
		return ""
	}
	for _, in := range []string{procfs.Path(o.P.PID, "ns"), procfs.Root(o.P.PID) + InitNamespaces} {
		if link, err := os.Readlink(in + "/" + kind); err != nil || link != o.Link {
			return "" // it is refused as a file that a restart would not find
		}
	}
	return kind
}

// openNamespace opens the namespace of description id, which is init's namespace of that kind.
func openNamespace(x *Restorer, d *image.Description) (int, error) {
	dir, err := x.find(InitNamespaces)
	if err != nil {
		return -1, err
	}
	fd, err := unix.Openat(dir, d.Path, d.OpenFlags(), 0)
	return fd, errors.Join(err, unix.Close(dir))
}
