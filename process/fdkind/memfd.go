package fdkind

import (
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// memfdKind is recreated as the object that has its contents.
var memfdKind = Kind{
	Name: image.FDMemfd, Format: unix.S_IFREG,
	Match:   func(_ *Inventory, o *Descriptor) (bool, error) { return strings.HasPrefix(o.Link, "/memfd:"), nil },
	Capture: captureFile, Reusable: sameFile, Reset: resetFile, Verify: verifyOffset,
	Object: func(_ *Description, o *Descriptor) (image.ObjectKind, string) {
		return image.ObjectMemfd, strings.TrimSuffix(strings.TrimPrefix(o.Link, "/memfd:"), DeletedSuffix)
	},
}
