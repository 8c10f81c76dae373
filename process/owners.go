package process

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/ptrace"
)

// Commands of fcntl(2) that x/sys/unix does not have: asm-generic/fcntl.h.
const (
	setSig     = 10
	getSig     = 11
	setOwnerEx = 15
	getOwnerEx = 16
)

// fioAsync is the ioctl(2) FIOASYNC.
const fioAsync = 0x5452

// ownerProcess is F_OWNER_PID: the signals of a descriptor go to one process.
const ownerProcess = 1

// askedOwners holds the queries of a batch for the owners of descriptors.
type askedOwners struct {
	fds     []int
	at      uint64
	signals []*ptrace.Call
}

func askOwners(b *ptrace.Batch, fds []int) *askedOwners {
	q := &askedOwners{fds: fds, at: b.Alloc(8 * len(fds))}
	for i, fd := range fds {
		b.Call(unix.SYS_FCNTL, uint64(fd), getOwnerEx, q.at+8*uint64(i)) // EBADF with O_PATH: no owner
		q.signals = append(q.signals, b.Call(unix.SYS_FCNTL, uint64(fd), getSig))
	}
	return q
}

// answer returns the descriptors that have an owner or a signal of their own.
func (q *askedOwners) answer(b *ptrace.Batch) ([]image.FileOwner, error) {
	raw, err := b.Read(q.at, 8*len(q.fds))
	if err != nil {
		return nil, err
	}
	var out []image.FileOwner
	for i, fd := range q.fds {
		o := image.FileOwner{FD: fd, Type: int(binary.LittleEndian.Uint32(raw[8*i:])), ID: int(int32(binary.LittleEndian.Uint32(raw[8*i+4:])))}
		if q.signals[i].Err() == nil {
			o.Signal = int(q.signals[i].Ret)
		}
		if o.ID != 0 || o.Signal != 0 {
			out = append(out, o)
		}
	}
	return out, nil
}

// owners compares which process gets the signals of descriptors, and which
// signal.
func owners(have, want *image.Process) []change {
	var list []change
	set := func(o image.FileOwner) {
		c := change{what: fmt.Sprintf("owner of descriptor %d", o.FD)}
		c.calls = []call{
			{unix.SYS_FCNTL, []arg{num(o.FD), num(setOwnerEx), words(uint64(uint32(o.Type)) | uint64(uint32(o.ID))<<32)}},
			{unix.SYS_FCNTL, []arg{num(o.FD), num(setSig), num(o.Signal)}},
		}
		list = append(list, c)
	}
	now := make(map[int]image.FileOwner, len(have.Owners))
	for _, o := range have.Owners {
		now[o.FD] = o
	}
	for _, o := range want.Owners {
		if o != cmp.Or(now[o.FD], image.FileOwner{FD: o.FD}) {
			set(o)
		}
		delete(now, o.FD)
	}
	for _, fd := range slices.Sorted(maps.Keys(now)) {
		set(image.FileOwner{FD: fd, Type: now[fd].Type})
	}
	return list
}

// signal makes O_ASYNC signals carry the right descriptor in si_fd, where the program reads it.
// The kernel reports the descriptor through which they were enabled. Source: fcntl(2), F_SETSIG;
// ioctl(2), FIOASYNC.
func (x *Descriptions) signal(b *ptrace.Batch, p *image.Process, at map[int]int) {
	for _, o := range p.Owners {
		if desc := at[o.FD]; o.Signal == 0 || desc == 0 || x.Want[desc-1].Flags&unix.O_ASYNC == 0 ||
			x.Want[desc-1].Kind == image.FDFile { // a file gets the flag from its lease, which sets the descriptor
			continue
		}
		for _, on := range []uint64{0, 1} {
			b.Call(unix.SYS_IOCTL, uint64(o.FD), fioAsync, b.Words(on)) //nolint:gosec // a descriptor
		}
	}
}

// RestoreOwner gives a descriptor whose socket was replaced its owner and signal again, and O_ASYNC as in flags.
//
// Expected errors: those of fcntl(2).
func RestoreOwner(ctx context.Context, f *ptrace.Frozen, o image.FileOwner, flags int) error {
	b, fd := f.Batch(f.Leader()), uint64(o.FD)
	b.Call(unix.SYS_IOCTL, fd, fioAsync, b.Words(0)) // see signal
	b.Call(unix.SYS_FCNTL, fd, setOwnerEx, b.Words(uint64(o.Type)|uint64(o.ID)<<32))
	b.Call(unix.SYS_FCNTL, fd, setSig, uint64(o.Signal))
	b.Call(unix.SYS_IOCTL, fd, fioAsync, b.Words(uint64(flags&unix.O_ASYNC)))
	return b.Run(ctx)
}
