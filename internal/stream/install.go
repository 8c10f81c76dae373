package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/proc"
)

// Item is a descriptor that a process must get.
type Item struct {
	FD      int // its number there; whatever it was before is replaced
	CloExec bool
	Socket  int // our duplicate of the socket; stays ours

	// Epoll are the registrations that the new descriptor gets. Those that the
	// number had before are removed in any case.
	Epoll []Registration
}

// Registration is an entry of an epoll set of the process.
type Registration struct {
	EpollFD int
	Events  uint32
	Data    uint64
}

// Install gives a frozen process descriptors that it could not make itself, at
// numbers of our choice.
//
// A registration in an epoll set stands for the old socket for as long as any
// process has that open. It is therefore removed before the number is given to
// another socket, and made anew afterwards.
//
// Precondition: sockets of items belong to the caller; item numbers differ.
// Expected errors: those of proc.Frozen.Receive; EBADF (the epoll descriptor of a
// registration does not exist). The descriptors are then partly replaced; the call
// can be repeated.
func Install(ctx context.Context, f *proc.Frozen, items []Item) error {
	for len(items) > 0 {
		free, _ := freeFDs(f.PID) // two carry the others, each of which may have to step aside
		n := min(len(items), kernel.MaxSendFDs, max((free-2)/2, 1))
		in := &installer{f: f, items: items[:n]}
		if err := in.run(ctx); err != nil {
			return fmt.Errorf("stream: install %d descriptors in process %d: %w", n, f.PID, err)
		}
		items = items[n:]
	}
	return nil
}

// installer gives a process some descriptors. Numbers are those of the process.
type installer struct {
	f     *proc.Frozen
	items []Item
	got   []int // as received
	had   []int // its descriptors before
}

func (in *installer) run(ctx context.Context) (err error) {
	if in.had, err = procfs.FDs(in.f.PID); err != nil {
		return err
	}
	ours := make([]int, len(in.items))
	for i, it := range in.items {
		ours[i] = it.Socket
	}
	if in.got, err = in.f.Receive(ctx, ours); err != nil {
		return err
	}
	defer func() { // also those that stepAside moved
		keep := in.had
		for _, it := range in.items {
			keep = append(keep, it.FD)
		}
		err = errors.Join(err, in.f.CloseOthers(ctx, keep))
	}()
	if err := in.stepAside(ctx); err != nil {
		return err
	}
	return in.place(ctx)
}

// stepAside moves the received descriptors off the numbers that items want.
func (in *installer) stepAside(ctx context.Context) error {
	wanted := map[int]bool{}
	for _, it := range in.items {
		wanted[it.FD] = true
	}
	var slots []*int
	for i := range in.got {
		if wanted[in.got[i]] {
			slots = append(slots, &in.got[i])
		}
	}
	if len(slots) == 0 {
		return nil
	}
	open, err := procfs.FDs(in.f.PID)
	if err != nil {
		return err
	}
	taken := maps.Clone(wanted)
	for _, n := range open {
		taken[n] = true
	}
	b := in.f.Batch(in.f.Leader())
	calls := make([]*proc.Call, len(slots))
	for i, to := 0, 0; i < len(slots); to++ { // to the lowest free numbers: there may be no room above the others
		if !taken[to] {
			calls[i] = b.Call(unix.SYS_FCNTL, uint64(*slots[i]), unix.F_DUPFD_CLOEXEC, uint64(to))
			i++
		}
	}
	if err := b.Run(ctx); err != nil {
		return err
	}
	// The old numbers are left open: each is about to be replaced.
	for i, p := range slots {
		*p = int(calls[i].Ret)
	}
	return nil
}

// place puts every socket at its number and into its epoll sets.
func (in *installer) place(ctx context.Context) error {
	old, err := registrations(in.f.PID)
	if err != nil {
		return err
	}
	b := in.f.Batch(in.f.Leader())
	for _, it := range in.items {
		for _, ep := range old[it.FD] {
			// ENOENT: the entry is of another file that had this number.
			b.Call(unix.SYS_EPOLL_CTL, uint64(ep), unix.EPOLL_CTL_DEL, uint64(it.FD), 0)
		}
	}
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	b = in.f.Batch(in.f.Leader())
	for i, it := range in.items {
		flags := uint64(0)
		if it.CloExec {
			flags = unix.O_CLOEXEC
		}
		b.Call(unix.SYS_DUP3, uint64(in.got[i]), uint64(it.FD), flags)
		for _, r := range it.Epoll {
			ev := arch.EpollEvent(r.Events, r.Data)
			b.Call(unix.SYS_EPOLL_CTL, uint64(r.EpollFD), unix.EPOLL_CTL_ADD, uint64(it.FD), b.Bytes(ev))
		}
	}
	return b.Run(ctx)
}

// registrations returns, for every descriptor number, the epoll descriptors of
// the process that have an entry of that number.
func registrations(pid int) (map[int][]int, error) {
	fds, err := procfs.FDs(pid)
	if err != nil {
		return nil, err
	}
	regs := map[int][]int{}
	for _, ep := range fds {
		link, err := os.Readlink(procfs.FDPath(pid, ep))
		if err != nil {
			return nil, err
		}
		if link != "anon_inode:[eventpoll]" {
			continue
		}
		info, err := procfs.ReadFDInfo(pid, ep)
		if err != nil {
			return nil, err
		}
		for _, t := range info.Epoll {
			regs[t.FD] = append(regs[t.FD], ep)
		}
	}
	return regs, nil
}
