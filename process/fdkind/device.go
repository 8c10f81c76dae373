package fdkind

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

var deviceKind = Kind{
	Name: image.FDDevice, Format: unix.S_IFCHR,
	Match:   func(_ *Inventory, o *Descriptor) (bool, error) { return isStateless(o), nil },
	Capture: captureDevice, Reusable: sameDevice, Create: openDevice,
	Placeholder: func(d *image.Description) (*image.MappedFile, uint32) {
		d.Locks = nil // devices are the machine's
		return nil, 0
	},
}

// ttyKind is /dev/tty: whatever terminal the session has.
var ttyKind = Kind{
	Name: image.FDTTY, Format: unix.S_IFCHR, Supplied: true,
	Match:   func(_ *Inventory, o *Descriptor) (bool, error) { return o.Stat.Rdev == unix.Mkdev(5, 0), nil },
	Capture: captureDevice, Reusable: sameDevice, Create: openDevice,
}

// isStateless accepts null, zero, full, random, urandom and the console, whose settings are the
// machine's, not the program's.
func isStateless(o *Descriptor) bool {
	major, minor := unix.Major(o.Stat.Rdev), unix.Minor(o.Stat.Rdev)
	return major == 1 && slices.Contains([]uint32{3, 5, 7, 8, 9}, minor) || major == 5 && minor == 1
}

func refuseDevice(t *Inventory, o *Descriptor) {
	if major := unix.Major(o.Stat.Rdev); major == 4 || major >= 136 && major <= 143 {
		t.Refuse(o, "a terminal that is not standard input, output or error")
	} else {
		t.Refuse(o, "device %d:%d is not supported", major, unix.Minor(o.Stat.Rdev))
	}
}

func captureDevice(t *Inventory, d *Description, o *Descriptor) error {
	d.Path = o.Link
	if d.Kind == image.FDDevice && strings.HasSuffix(o.Link, DeletedSuffix) {
		t.Refuse(o, "a device that has lost this name and kept another is not supported")
	}
	return nil
}

func sameDevice(_ *Inventory, want *image.Description, o *Descriptor) bool {
	return want.Path == o.Link
}

// openDevice opens a device. The file now at its path must still be a device.
func openDevice(x *Restorer, d *image.Description) (int, error) {
	return openChecked(x.Root, d.Path, d.OpenFlags(), func(fd int) error {
		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT == unix.S_IFCHR {
			return err
		}
		return fmt.Errorf("%w: it is no device any more", image.ErrMismatch)
	})
}
