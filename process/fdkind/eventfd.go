package fdkind

import (
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

var eventfdKind = Kind{
	Name: image.FDEventfd, Link: "anon_inode:[eventfd]",
	Capture: func(_ *Inventory, d *Description, o *Descriptor) error {
		semaphore, err := isSemaphore(o)
		d.Event = &image.EventState{Count: o.Info.EventCount, Semaphore: semaphore}
		return err
	},
	Reusable: func(_ *Inventory, want *image.Description, o *Descriptor) bool {
		semaphore, err := isSemaphore(o)
		return err == nil && want.Event.Semaphore == semaphore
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

// isSemaphore reports whether an eventfd has EFD_SEMAPHORE. Where /proc does not tell, a read from a counter of two or more
// does, and the counter is then put back.
func isSemaphore(o *Descriptor) (is bool, _ error) {
	if kernel.EventfdSemaphore.Available() {
		return o.Info.EventSemaph, nil
	}
	err := o.withDup(func(fd int) error {
		var lent, taken uint64
		add := func(n uint64) error {
			_, err := unix.Write(fd, binary.NativeEndian.AppendUint64(nil, n))
			return err
		}
		if o.Info.EventCount < 2 {
			lent = 2
			if err := add(lent); err != nil {
				return err
			}
		}
		for buf := make([]byte, 8); taken < max(lent, 1); taken += binary.NativeEndian.Uint64(buf) {
			if _, err := unix.Read(fd, buf); err != nil {
				return err
			}
			is = binary.NativeEndian.Uint64(buf) == 1
		}
		if taken == lent {
			return nil
		}
		return add(taken - lent)
	})
	return is, err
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
