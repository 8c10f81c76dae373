package process

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/proc"
)

// registrars chooses for every epoll set the process that registers its entries: the first that
// has both the set and all files that it watches, or else the first that has the set. A set that
// is only in flight in a socket is assigned to the first process.
func (x *Descriptions) registrars(procs []*image.Process) map[int]*image.Process {
	out := map[int]*image.Process{}
	for id := range x.Want {
		if x.Want[id].Kind != image.FDEpoll {
			continue
		}
		for _, p := range procs {
			at := byNumber(p)
			has := slices.ContainsFunc(p.FDs, func(fd image.FD) bool { return fd.Desc == id+1 })
			all := !slices.ContainsFunc(x.Want[id].Epoll, func(it image.EpollItem) bool { return isClosed(at, it) })
			if has && (all || out[id+1] == nil) {
				out[id+1] = p
			}
			if has && all {
				break
			}
		}
		if out[id+1] == nil && x.FD(id+1) >= 0 && len(procs) > 0 && x.inFlight(id+1) {
			out[id+1] = procs[0]
		}
	}
	return out
}

// inFlight reports whether description id comes with a message that was not read.
func (x *Descriptions) inFlight(id int) bool {
	return slices.ContainsFunc(x.Want, func(d image.Description) bool {
		return d.Unix != nil && slices.ContainsFunc(d.Unix.Passed, func(p image.Passed) bool { return slices.Contains(p.Descs, id) })
	})
}

// register restores, in the frozen process f, the entries of the epoll sets assigned to p to those
// of the epoch, except for the entries that registerClosed handles. Edge-triggered entries are
// armed again: a spurious wake-up is harmless, a lost one is not.
func (x *Descriptions) register(ctx context.Context, f *proc.Frozen, p *image.Process, who map[int]*image.Process) error {
	at := byNumber(p)
	b := f.Batch(f.Leader())
	done := map[int]bool{}
	for _, fd := range p.FDs {
		if who[fd.Desc] != p || done[fd.Desc] {
			continue
		}
		done[fd.Desc] = true
		info, err := proc.ReadFDInfo(f.PID, fd.Num)
		if err != nil {
			return err
		}
		have := map[int]proc.EpollTarget{}
		for _, e := range info.Epoll {
			have[e.FD] = e
		}
		for _, e := range x.Want[fd.Desc-1].Epoll {
			if isClosed(at, e) {
				continue
			}
			now, ok := have[e.FD]
			delete(have, e.FD)
			op := uint64(unix.EPOLL_CTL_ADD)
			switch {
			case ok && now.Events == e.Events && now.Data == e.Data && e.Events&unix.EPOLLET == 0:
				continue
			case ok:
				op = unix.EPOLL_CTL_MOD
			}
			ev := arch.EpollEvent(e.Events, e.Data)
			b.Call(unix.SYS_EPOLL_CTL, uint64(fd.Num), op, uint64(e.FD), b.Bytes(ev))
		}
		for num := range have {
			b.Call(unix.SYS_EPOLL_CTL, uint64(fd.Num), unix.EPOLL_CTL_DEL, uint64(num), 0)
		}
	}
	x.signal(b, p, at)
	return b.Run(ctx)
}

// signal makes O_ASYNC signals carry the right descriptor in si_fd, where the program reads it.
// The kernel reports the descriptor through which they were enabled. Source: fcntl(2), F_SETSIG;
// ioctl(2), FIOASYNC.
func (x *Descriptions) signal(b *proc.Batch, p *image.Process, at map[int]int) {
	const fioAsync = 0x5452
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

// registerClosed adds, to the epoll sets assigned to p, the entries whose descriptors p has closed
// or never had: an entry lasts as long as any process has the file open. All descriptions must
// exist.
//
// Expected errors: image.ErrMismatch when we have no descriptor of the file.
func (x *Descriptions) registerClosed(p *image.Process, who map[int]*image.Process) error {
	at := byNumber(p)
	for id, by := range who {
		if by != p {
			continue
		}
		has := slices.ContainsFunc(p.FDs, func(fd image.FD) bool { return fd.Desc == id })
		for _, e := range x.Want[id-1].Epoll {
			if has && !isClosed(at, e) {
				continue
			}
			if x.FD(id) < 0 || x.FD(e.Desc) < 0 {
				return fmt.Errorf("epoll set: %w: nobody has the file any more that was descriptor %d", image.ErrMismatch, e.FD)
			}
			if err := x.Sys.EpollAdd(x.FD(id), x.FD(e.Desc), kernel.Registration{Number: e.FD, Events: e.Events, Data: e.Data}); err != nil {
				return fmt.Errorf("epoll set: closed descriptor %d: %w", e.FD, err)
			}
		}
	}
	return nil
}

// byNumber returns the descriptions of a process by the numbers of its descriptors.
func byNumber(p *image.Process) map[int]int {
	at := make(map[int]int, len(p.FDs))
	for _, fd := range p.FDs {
		at[fd.Num] = fd.Desc
	}
	return at
}

// isClosed reports whether the file of a registration has another number, or none,
// in a process with the given numbers.
func isClosed(at map[int]int, e image.EpollItem) bool { return e.Desc != 0 && at[e.FD] != e.Desc }
