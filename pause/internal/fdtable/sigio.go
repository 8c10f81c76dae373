package fdtable

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// WithoutSIGIO calls fn while the TCP sockets with O_ASYNC have no owner: the kernel signals every disconnect and
// connect. Clearing the flag instead would change the descriptor number in later signals.
func (t *Table) WithoutSIGIO(fn func() error) (err error) {
	for _, d := range t.Descs {
		if d.Kind != image.FDTCP || d.Flags&unix.O_ASYNC == 0 {
			continue
		}
		var owner kernel.FileOwner
		swap := func(fd int) (err error) {
			owner, err = t.Sys.SwapOwner(fd, owner)
			return err
		}
		if err := d.WithDup(swap); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.WithDup(swap)) }()
	}
	return fn()
}
