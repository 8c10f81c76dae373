package fdkind

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/socket"
)

// tcpKind only names its sockets: package socket captures and restores them.
var tcpKind = Kind{
	Name: image.FDTCP, Variant: image.FDListener, Format: unix.S_IFSOCK, Supplied: true, Foreign: true,
	Match: func(t *Inventory, o *Descriptor) (is bool, _ error) {
		if t.Set != nil {
			o.ID.cookie, is = t.Set.At(o.P.PID, o.Num)
		}
		return is, nil
	},
	Capture: func(_ *Inventory, d *Description, o *Descriptor) error {
		d.TCP = &image.TCPEnd{Cookie: o.ID.cookie}
		return nil
	},
}

// Cookie returns the identity of a TCP socket.
func (o *Descriptor) Cookie() uint64 { return o.ID.cookie }

// ReplaceSockets puts sockets in the place of those with the given identities: at the same
// descriptors of all processes, and in the same epoll sets.
func (t *Inventory) ReplaceSockets(ctx context.Context, sockets map[uint64]*fdstore.File) error {
	watched, _ := socketRegistrations(t)
	items := map[*Process][]socket.Item{}
	for _, o := range t.Files {
		if file, ok := sockets[o.ID.cookie]; o.ID.kind == image.FDTCP && ok {
			items[o.P] = append(items[o.P], socket.Item{FD: o.Num, CloExec: o.Info.Flags&unix.O_CLOEXEC != 0, File: file, Epoll: watched[o]})
		}
	}
	files := fdstore.New(t.Sys) // it only borrows
	// One after the other: processes may share an epoll set, in which an entry has no owner.
	for _, q := range t.Procs {
		if err := socket.Install(ctx, q.Frozen, files, items[q]); err != nil {
			return fmt.Errorf("rank %d: %w", q.Rank, err)
		}
	}
	return nil
}

// PinSockets prevents the replacement of connections whose epoll registrations no process could recreate.
func (t *Inventory) PinSockets() {
	_, stray := socketRegistrations(t)
	for _, cookie := range stray {
		t.Set.Pin(cookie)
	}
}

// socketRegistrations finds for every registration of a TCP socket a descriptor through which it can be
// recreated: one with the registration's number, in a process that has the epoll set. stray lists the
// sockets that have no such descriptor.
func socketRegistrations(t *Inventory) (by map[*Descriptor][]socket.Registration, stray []uint64) {
	by = map[*Descriptor][]socket.Registration{}
	for _, set := range t.Descs {
		for _, it := range set.Epoll {
			d := t.Descs[it.Desc-1]
			if d.Kind != image.FDTCP {
				continue
			}
			at := func(ep *Descriptor) int {
				return slices.IndexFunc(d.Holders, func(o *Descriptor) bool { return o.P == ep.P && o.Num == it.FD })
			}
			i := slices.IndexFunc(set.Holders, func(ep *Descriptor) bool { return at(ep) >= 0 })
			if i < 0 {
				stray = append(stray, d.id.cookie)
				continue
			}
			o := d.Holders[at(set.Holders[i])]
			by[o] = append(by[o], socket.Registration{EpollFD: set.Holders[i].Num, Events: it.Events, Data: it.Data})
		}
	}
	return by, stray
}
