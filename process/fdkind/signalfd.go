package fdkind

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

var signalfdKind = Kind{
	Name: image.FDSignalfd, Link: "anon_inode:[signalfd]",
	Capture: func(_ *Inventory, d *Description, o *Descriptor) error {
		d.SigMask = o.Info.SigMask
		return nil
	},
	Reusable: func(_ *Inventory, want *image.Description, o *Descriptor) bool { return want.SigMask == o.Info.SigMask },
	Create: func(_ *Restorer, d *image.Description) (int, error) {
		var set unix.Sigset_t
		set.Val[0] = d.SigMask
		return unix.Signalfd(-1, &set, unix.SFD_CLOEXEC)
	},
	Verify: func(c *Comparison) { c.Equal("signals", c.Now.SigMask, c.Want.SigMask) },
}
