package fdkind

import (
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

var eventfdKind = Kind{
	Name: image.FDEventfd, Link: "anon_inode:[eventfd]",
	Capture: func(_ *Inventory, d *Description, o *Descriptor) error {
		d.Event = &image.EventState{Count: o.Info.EventCount, Semaphore: o.Info.EventSemaph}
		return nil
	},
	Reusable: func(_ *Inventory, want *image.Description, o *Descriptor) bool {
		return want.Event.Semaphore == o.Info.EventSemaph
	},
	Create: func(_ *Restorer, d *image.Description) (int, error) {
		if d.Event.Semaphore {
			return unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_SEMAPHORE)
		}
		return unix.Eventfd(0, unix.EFD_CLOEXEC)
	},
	Reset:  resetEventfd,
	Verify: func(c *Comparison) { c.Equal("counter", c.Now.EventCount, c.Want.Event.Count) },
}

// resetEventfd sets the counter: read to zero, then add.
func resetEventfd(_ *Restorer, d *image.Description, fd int) error {
	old, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return err
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, old|unix.O_NONBLOCK); err != nil {
		return err
	}
	buf := make([]byte, 8)
	for err == nil {
		_, err = unix.Read(fd, buf)
	}
	if errors.Is(err, unix.EAGAIN) {
		err = nil
	}
	if err == nil && d.Event.Count > 0 {
		_, err = unix.Write(fd, binary.LittleEndian.AppendUint64(nil, d.Event.Count))
	}
	_, ferr := unix.FcntlInt(uintptr(fd), unix.F_SETFL, old)
	return errors.Join(err, ferr)
}
