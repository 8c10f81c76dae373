package socket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Item is a descriptor that a process must get.
type Item struct {
	FD      int // its number there; whatever it was before is replaced
	CloExec bool
	File    *fdstore.File // stays ours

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
// It needs one descriptor number below the hard limit of the process that no item and no other file has.
// files bounds what we borrow meanwhile.
//
// Precondition: item numbers differ.
// Expected errors: those of ptrace.Frozen.Receive; EBADF (the epoll descriptor of a
// registration does not exist). The descriptors are then partly replaced; the call
// can be repeated.
func Install(ctx context.Context, f *ptrace.Frozen, files *fdstore.Store, items []Item) error {
	if len(items) == 0 {
		return nil
	}
	in := &installer{f: f, files: files, open: map[int]bool{}}
	if err := in.run(ctx, items); err != nil {
		return fmt.Errorf("stream: install %d descriptors in process %d: %w", len(items), f.PID, err)
	}
	return nil
}

// installer gives a process descriptors. Numbers are those of the process.
type installer struct {
	f     *ptrace.Frozen
	files *fdstore.Store
	open  map[int]bool // its descriptors, without those on their way
	limit int
	free  int // numbers below limit
}

func (in *installer) run(ctx context.Context, items []Item) (err error) {
	had, err := procfs.FDs(in.f.PID)
	if err != nil {
		return err
	}
	limit, lower := liftLimit(in.f.PID)
	defer func() { err = errors.Join(err, lower()) }()
	in.limit, in.free = limit, limit
	for _, fd := range had {
		in.mark(fd, true)
	}
	if err := in.unregister(ctx, had, items); err != nil {
		return err
	}
	for len(items) > 0 {
		n := min(len(items), in.files.Batch(), max(in.free/2, 1)) // each may have to step aside
		if err := in.give(ctx, items[:n]); err != nil {
			for _, it := range items[:n] {
				in.mark(it.FD, true)
			}
			return errors.Join(err, in.f.CloseOthers(ctx, slices.Collect(maps.Keys(in.open))))
		}
		items = items[n:]
	}
	return nil
}

// liftLimit raises the soft limit of descriptors of a process to the hard one, if we may, until lower is called.
func liftLimit(pid int) (limit int, lower func() error) {
	was := unix.Rlimit{Cur: math.MaxInt32, Max: math.MaxInt32}
	if unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &was) != nil || was.Cur == was.Max ||
		unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: was.Max, Max: was.Max}, nil) != nil {
		return int(min(was.Cur, math.MaxInt32)), func() error { return nil }
	}
	return int(min(was.Max, math.MaxInt32)), func() error { return unix.Prlimit(pid, unix.RLIMIT_NOFILE, &was, nil) }
}

// mark notes whether a number is open.
func (in *installer) mark(fd int, open bool) {
	change := 0
	switch was := in.open[fd]; {
	case open && !was:
		in.open[fd], change = true, -1
	case was && !open:
		delete(in.open, fd)
		change = 1
	}
	if fd < in.limit {
		in.free += change
	}
}

// unregister removes the epoll entries that the numbers of items have now.
func (in *installer) unregister(ctx context.Context, had []int, items []Item) error {
	if !slices.ContainsFunc(items, func(it Item) bool { return in.open[it.FD] }) {
		return nil
	}
	old, err := registrations(in.f.PID, had)
	if err != nil {
		return err
	}
	b := in.f.Batch(in.f.Leader())
	for _, it := range items {
		for _, ep := range old[it.FD] {
			// ENOENT: the entry is of another file that had this number.
			b.Call(unix.SYS_EPOLL_CTL, uint64(ep), unix.EPOLL_CTL_DEL, uint64(it.FD), 0)
		}
	}
	return b.RunAll(ctx)
}

// give installs one batch.
func (in *installer) give(ctx context.Context, items []Item) error {
	const needed = 2 // one carries the other
	if fd := items[0].FD; in.free < needed && in.open[fd] {
		if err := in.f.Inject(ctx, unix.SYS_CLOSE, uint64(fd)); err != nil {
			return err
		}
		in.mark(fd, false)
	}
	files := make([]*fdstore.File, len(items))
	for i, it := range items {
		files[i] = it.File
	}
	var got []int
	err := in.files.With(ctx, files, func() (err error) {
		ours := make([]int, len(files))
		for i, f := range files {
			ours[i] = f.FD()
		}
		got, err = in.f.Receive(ctx, ours)
		return err
	})
	if err != nil {
		return err
	}
	return in.place(ctx, items, got)
}

// place moves the received descriptors to the numbers of their items, and into their epoll sets.
func (in *installer) place(ctx context.Context, items []Item, got []int) error {
	wanted, received := map[int]bool{}, map[int]bool{}
	for i, it := range items {
		wanted[it.FD], received[got[i]] = true, true
	}
	b, to := in.f.Batch(in.f.Leader()), 0
	for i, fd := range got {
		if !wanted[fd] || fd == items[i].FD {
			continue
		}
		for in.open[to] || wanted[to] || received[to] { // the lowest free number: there may be no room above the others
			to++
		}
		b.Call(unix.SYS_DUP3, uint64(fd), uint64(to), unix.O_CLOEXEC) // the old number is about to be replaced
		got[i], received[to] = to, true
	}
	for i, it := range items {
		flags := uint64(0)
		if it.CloExec {
			flags = unix.O_CLOEXEC
		}
		if got[i] != it.FD {
			b.Call(unix.SYS_DUP3, uint64(got[i]), uint64(it.FD), flags)
			b.Call(unix.SYS_CLOSE, uint64(got[i]))
		} else if !it.CloExec {
			b.Call(unix.SYS_FCNTL, uint64(it.FD), unix.F_SETFD, 0)
		}
		for _, r := range it.Epoll {
			ev := arch.EpollEvent(r.Events, r.Data)
			b.Call(unix.SYS_EPOLL_CTL, uint64(r.EpollFD), unix.EPOLL_CTL_ADD, uint64(it.FD), b.Bytes(ev))
		}
		in.mark(it.FD, true)
	}
	return b.Run(ctx)
}

// registrations returns, for every descriptor number, the epoll descriptors of
// the process that have an entry of that number.
func registrations(pid int, fds []int) (map[int][]int, error) {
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
