package fdtable

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/proc"
)

// WithoutSIGIO calls fn while the TCP sockets with O_ASYNC have no owner: the kernel signals every disconnect and
// connect, also in repair mode. Clearing the flag instead would change the descriptor number in later signals.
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

// RestoreSIGIO gives the sockets that ReplaceSockets has put into process pid the signal settings of the old ones.
// The process enables the signals itself, as they carry the number of the descriptor that was used for that.
func (t *Table) RestoreSIGIO(ctx context.Context, pid int, owners []image.FileOwner, replaced map[uint64]*fdstore.File) error {
	const fioAsync = 0x5452
	var b *proc.Batch
	for _, want := range owners {
		o, fd := t.Find(pid, want.FD), uint64(want.FD)
		if o == nil || replaced[o.Cookie()] == nil {
			continue
		}
		if b == nil {
			b = o.P.Frozen.Batch(o.P.Frozen.Leader())
		}
		b.Call(unix.SYS_IOCTL, fd, fioAsync, b.Words(0))
		b.Call(unix.SYS_FCNTL, fd, unix.F_SETOWN_EX, b.Words(uint64(want.Type)|uint64(want.ID)<<32))
		b.Call(unix.SYS_FCNTL, fd, unix.F_SETSIG, uint64(want.Signal))
		b.Call(unix.SYS_IOCTL, fd, fioAsync, b.Words(uint64(o.Info.Flags&unix.O_ASYNC)))
	}
	if b == nil {
		return nil
	}
	return b.Run(ctx)
}
