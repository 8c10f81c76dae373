package fdkind

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

var epollKind = Kind{
	Name: image.FDEpoll, Link: "anon_inode:[eventpoll]",
	Capture: captureEpoll, Reusable: removable,
	Create: func(*Restorer, *image.Description) (int, error) { return unix.EpollCreate1(unix.EPOLL_CLOEXEC) },
	Verify: func(c *Comparison) {
		if !sameEntries(c.All, c.Now.Epoll, c.Want.Epoll) {
			c.Report("its entries", false)
		}
	},
}

// captureEpoll records the registrations of an epoll set. A registration outlives the descriptor that
// it was made with as long as any process has the file open.
func captureEpoll(t *Inventory, d *Description, o *Descriptor) error {
	files, err := registered(t, o)
	if err != nil {
		return err
	}
	d.Epoll = make([]image.EpollItem, 0, len(files))
	for i, e := range o.Info.Epoll {
		if files[i] == nil {
			t.Refuse(o, "registration of descriptor %d, which is closed, and no captured process has its file", e.FD)
			continue
		}
		d.Epoll = append(d.Epoll, image.EpollItem{FD: e.FD, Events: e.Events, Data: e.Data, Desc: files[i].Desc})
	}
	return nil
}

// registered finds the files that the epoll set o watches, in the order of its entries, under the
// entry's descriptor number or any other. An element is nil if no process of the table has the file.
func registered(t *Inventory, o *Descriptor) ([]*Descriptor, error) {
	out := make([]*Descriptor, len(o.Info.Epoll))
	seen := map[int]int{}
	for i, e := range o.Info.Epoll {
		nth := seen[e.FD]
		seen[e.FD]++
		var err error
		is := func(x *Descriptor) bool { // an error ends the search, too
			var order int
			order, err = t.Sys.KcmpEpoll(x.P.PID, x.Num, o.P.PID, o.Num, e.FD, nth)
			return order == 0 || err != nil
		}
		holds := func(d *Description) bool { return d.Holders[0].Stat.Ino == e.Ino && is(d.Holders[0]) }
		if x := t.Find(o.P.PID, e.FD); x != nil && (isSocketOf(x, e) || is(x)) {
			out[i] = x
		} else if k := slices.IndexFunc(t.Descs, holds); k >= 0 {
			out[i] = t.Descs[k].Holders[0]
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// isSocketOf reports whether x is the socket of an entry. A socket has only one description, so that needs no
// kcmp(2), which walks the whole set.
func isSocketOf(x *Descriptor, e procfs.EpollTarget) bool {
	const minorBits = 20 // linux/kdev_t.h
	dev := uint64(unix.Major(x.Stat.Dev))<<minorBits | uint64(unix.Minor(x.Stat.Dev))
	return x.Format() == unix.S_IFSOCK && x.Info.Flags&unix.O_PATH == 0 && x.Stat.Ino == e.Ino && dev == e.Dev
}

// removable reports whether every entry of the epoll set o belongs to a descriptor that its process
// has: other entries cannot be removed.
func removable(t *Inventory, _ *image.Description, o *Descriptor) bool {
	files, err := registered(t, o)
	for i, e := range o.Info.Epoll {
		if err != nil || files[i] == nil || files[i].P != o.P || files[i].Num != e.FD {
			return false // it is made anew, which reports the error
		}
	}
	return true
}

// Registrars chooses for every epoll set the process that registers its entries: the first that
// has both the set and all files that it watches, or else the first that has the set. A set that
// is only in flight in a socket is assigned to the first process.
func (x *Restorer) Registrars(procs []*image.Process) map[int]*image.Process {
	out, whole := map[int]*image.Process{}, map[int]bool{}
	for _, p := range procs {
		at := ByNumber(p)
		for _, fd := range p.FDs {
			if d := &x.Want[fd.Desc-1]; d.Kind == image.FDEpoll && !whole[fd.Desc] {
				whole[fd.Desc] = !slices.ContainsFunc(d.Epoll, func(it image.EpollItem) bool { return isClosed(at, it) })
				if whole[fd.Desc] || out[fd.Desc] == nil {
					out[fd.Desc] = p
				}
			}
		}
	}
	for id := range x.Want {
		if x.Want[id].Kind != image.FDEpoll {
			continue
		}
		if out[id+1] == nil && x.File(id+1) != nil && len(procs) > 0 && inFlight(x, id+1) {
			out[id+1] = procs[0]
		}
	}
	return out
}

// inFlight reports whether description id comes with a message that was not read.
func inFlight(x *Restorer, id int) bool {
	return slices.ContainsFunc(x.Want, func(d image.Description) bool {
		return d.Unix != nil && slices.ContainsFunc(d.Unix.Passed, func(p image.Passed) bool { return slices.Contains(p.Descs, id) })
	})
}

// Register has b restore, in process pid, the entries of the epoll sets assigned to p to those
// of the epoch, except for the entries that RegisterClosed handles. Edge-triggered entries are
// armed again: a spurious wake-up is harmless, a lost one is not.
func (x *Restorer) Register(b *ptrace.Batch, pid int, p *image.Process, who map[int]*image.Process) error {
	at := ByNumber(p)
	done := map[int]bool{}
	for _, fd := range p.FDs {
		if who[fd.Desc] != p || done[fd.Desc] {
			continue
		}
		done[fd.Desc] = true
		info, err := procfs.ReadFDInfo(pid, fd.Num)
		if err != nil {
			return err
		}
		have := map[int]procfs.EpollTarget{}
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
	return nil
}

// RegisterClosed adds, to the epoll sets assigned to p, the entries whose descriptors p has closed
// or never had: an entry lasts as long as any process has the file open. All descriptions must
// exist.
//
// Expected errors: image.ErrMismatch when we have no descriptor of the file.
func (x *Restorer) RegisterClosed(ctx context.Context, p *image.Process, who map[int]*image.Process) error {
	at := ByNumber(p)
	for id, by := range who {
		if by != p {
			continue
		}
		has := slices.ContainsFunc(p.FDs, func(fd image.FD) bool { return fd.Desc == id })
		for _, e := range x.Want[id-1].Epoll {
			if has && !isClosed(at, e) {
				continue
			}
			if x.File(id) == nil || x.File(e.Desc) == nil {
				return fmt.Errorf("epoll set: %w: nobody has the file any more that was descriptor %d", image.ErrMismatch, e.FD)
			}
			err := x.Store.With(ctx, []*fdstore.File{x.File(id), x.File(e.Desc)}, func() error {
				return x.Sys.EpollAdd(x.FD(id), x.FD(e.Desc), kernel.Registration{Number: e.FD, Events: e.Events, Data: e.Data})
			})
			if err != nil {
				return fmt.Errorf("epoll set: closed descriptor %d: %w", e.FD, err)
			}
		}
	}
	return nil
}

// ByNumber returns the descriptions of a process by the numbers of its descriptors.
func ByNumber(p *image.Process) map[int]int {
	at := make(map[int]int, len(p.FDs))
	for _, fd := range p.FDs {
		at[fd.Num] = fd.Desc
	}
	return at
}

// isClosed reports whether the file of a registration has another number, or none,
// in a process with the given numbers.
func isClosed(at map[int]int, e image.EpollItem) bool { return e.Desc != 0 && at[e.FD] != e.Desc }

// sameEntries compares the entries of an epoll set. Their files are identified by inode: kcmp(2)
// would walk the set for each.
func sameEntries(have []*procfs.FDInfo, now []procfs.EpollTarget, want []image.EpollItem) bool {
	const always = unix.EPOLLERR | unix.EPOLLHUP // added to every entry, also to a one-shot that had fired
	is, was := map[procfs.EpollTarget]int{}, map[procfs.EpollTarget]int{}
	known := true
	for _, e := range want {
		known = known && e.Desc < len(have) && have[e.Desc] != nil && have[e.Desc].Ino != 0 // reported since Linux 5.14
	}
	for _, e := range want {
		t := procfs.EpollTarget{FD: e.FD, Events: e.Events | always, Data: e.Data}
		if known {
			t.Ino = have[e.Desc].Ino
		}
		was[t]++
	}
	for _, e := range now {
		t := procfs.EpollTarget{FD: e.FD, Events: e.Events | always, Data: e.Data}
		if known {
			t.Ino = e.Ino
		}
		is[t]++
	}
	return maps.Equal(is, was)
}
