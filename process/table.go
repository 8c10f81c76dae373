package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
)

// table is the descriptor table of one process while it is being restored.
type table struct {
	f    *ptrace.Frozen
	want *image.Process
	have []descriptor // at the last look
	plan tablePlan    // turns have into want
}

// descriptor is an entry of a live table. Desc is 0 unless the entry refers to exactly the
// description that the image has under its number.
type descriptor struct {
	image.FD
	info  *procfs.FDInfo
	locks []procfs.Lock
}

// tablePlan is what turns a live table into that of an image. A descriptor that it does
// not name stays as it is.
type tablePlan struct {
	// unregister lists the epoll entries whose descriptors go away. Closing does not remove them
	// while the file is open elsewhere.
	unregister []epollEntry
	close      []int
	install    []image.FD // replaces any descriptor with that number
	flag       []image.FD // only close-on-exec differs
	locks      []fileLocks
}

// epollEntry is descriptor fd in the epoll set that is descriptor set.
type epollEntry struct{ set, fd int }

// planTable compares a live table with that of process want, whose descriptions are descs. have is
// sorted by number. It is pure.
func planTable(have []descriptor, want *image.Process, descs []image.Description) tablePlan {
	var p tablePlan
	wanted, stays := fdkind.ByNumber(want), make(map[int]image.FD, len(have))
	for _, d := range have {
		if d.Desc != 0 {
			stays[d.Num] = d.FD
		} else if wanted[d.Num] == 0 {
			p.close = append(p.close, d.Num)
		}
	}
	for _, d := range have {
		for _, e := range d.info.Epoll {
			if _, goes := slices.BinarySearch(p.close, e.FD); goes {
				p.unregister = append(p.unregister, epollEntry{d.Num, e.FD})
			}
		}
	}
	for _, fd := range want.FDs {
		if now, ok := stays[fd.Num]; !ok {
			p.install = append(p.install, fd)
		} else if now != fd {
			p.flag = append(p.flag, fd)
		}
	}
	p.locks = planLocks(have, want, descs, len(p.close)+len(p.install) > 0)
	return p
}

// look reads the table of t and plans its restoration. Each descriptor is compared with our
// descriptor of the description that it should have, so one comparison shows what it shares.
func (x *Descriptions) look(ctx context.Context, t *table) error {
	nums, err := procfs.FDs(t.f.PID)
	if err != nil {
		return err
	}
	dir, err := procfs.OpenDescriptors(t.f.PID)
	if err != nil {
		return err
	}
	defer dir.Close()
	wanted := fdkind.ByNumber(t.want)
	t.have = make([]descriptor, len(nums))
	for i, num := range nums {
		if err := ctx.Err(); err != nil {
			return err
		}
		if t.have[i], err = x.lookAt(ctx, t.f, dir, num, wanted[num]); err != nil {
			return fmt.Errorf("descriptor %d: %w", num, err)
		}
	}
	t.plan = planTable(t.have, t.want, x.Want)
	return nil
}

// lookAt reads descriptor num of f, which should have description id.
func (x *Descriptions) lookAt(ctx context.Context, f *ptrace.Frozen, dir *procfs.Descriptors, num, id int) (descriptor, error) {
	d, err := readDescriptor(dir, num)
	if err != nil || !x.Has(id) {
		return d, err
	}
	pid, ours := x.file(id).Where()
	order, err := x.Sys.Kcmp(f.PID, pid, kernel.KcmpFile, uintptr(num), uintptr(ours))
	if err != nil || order != 0 {
		return d, err
	}
	if d.Desc = id; !d.CloExec || x.Want[id-1].TCP != nil {
		return d, nil
	}
	var flags int
	err = x.storage().With(ctx, x.files[id-1:id], func() (err error) {
		flags, err = unix.FcntlInt(uintptr(x.FD(id)), unix.F_GETFL, 0)
		return err
	})
	if err == nil && flags&unix.O_CLOEXEC != 0 { // /proc then shows the flag for every descriptor
		d.CloExec, err = ClosesOnExec(ctx, f, num)
	}
	return d, err
}

// readDescriptor reads the state of a descriptor from /proc.
func readDescriptor(dir *procfs.Descriptors, num int) (d descriptor, err error) {
	if d.info, err = dir.Info(num); err != nil {
		return d, err
	}
	progress.Made()
	d.Num, d.CloExec = num, d.info.Flags&unix.O_CLOEXEC != 0
	d.locks, err = fdkind.HeldLocks(d.info)
	return d, err
}

// Install gives every process of Procs the descriptors that it had, and closes all others. frozen
// maps each to its live process; a process missing from frozen is skipped from here on. Every
// description must exist.
//
// Expected errors: those of ptrace.Batch.Run and socket.Install. The tables are then partly
// changed; the call can be repeated.
func (x *Descriptions) Install(ctx context.Context, frozen map[*image.Process]*ptrace.Frozen) error {
	x.tables = nil
	if err := x.Trim(); err != nil {
		return err
	}
	for _, p := range x.Procs {
		if f := frozen[p]; f != nil {
			x.tables = append(x.tables, &table{f: f, want: p})
		}
	}
	// Read all tables first: processes share epoll sets, which the plans change.
	if err := x.each(func(t *table) error { return x.look(ctx, t) }); err != nil {
		return err
	}
	return x.each(func(t *table) error { return x.install(ctx, t) })
}

// each runs fn for all tables at the same time.
func (x *Descriptions) each(fn func(t *table) error) error {
	g := ptrace.NewGroup()
	for _, t := range x.tables {
		g.Go(func() error {
			if err := fn(t); err != nil {
				return fmt.Errorf("process %d: %w", t.want.PID, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// install carries out the plan of t, except for its locks.
func (x *Descriptions) install(ctx context.Context, t *table) error {
	b := t.f.Batch(t.f.Leader())
	for _, e := range t.plan.unregister { // ENOENT: the entry is of another file that had the number
		b.Call(unix.SYS_EPOLL_CTL, uint64(e.set), unix.EPOLL_CTL_DEL, uint64(e.fd), 0)
	}
	var needed []*ptrace.Call
	for _, num := range t.plan.close {
		needed = append(needed, b.Call(unix.SYS_CLOSE, uint64(num)))
	}
	for _, fd := range t.plan.flag {
		flag := uint64(0)
		if fd.CloExec {
			flag = unix.FD_CLOEXEC
		}
		needed = append(needed, b.Call(unix.SYS_FCNTL, uint64(fd.Num), unix.F_SETFD, flag))
	}
	err := b.RunAll(ctx)
	for _, c := range needed {
		err = cmp.Or(err, c.Err())
	}
	if err != nil {
		return err
	}
	items := make([]socket.Item, len(t.plan.install))
	for i, fd := range t.plan.install {
		items[i] = socket.Item{FD: fd.Num, CloExec: fd.CloExec, File: x.file(fd.Desc)}
		if items[i].File == nil {
			return x.named(fd.Desc, errClosed)
		}
	}
	return socket.Install(ctx, t.f, x.storage(), items)
}

// Attach restores the state that depends on the descriptors from Install: locks, leases, and the
// entries of epoll sets.
//
// Expected errors: EAGAIN (somebody else has a lock); image.ErrMismatch; those of
// ptrace.Batch.Run.
func (x *Descriptions) Attach(ctx context.Context) error {
	if err := x.lock(ctx); errors.Is(err, unix.EAGAIN) {
		return fmt.Errorf("somebody else took a lock: %w", err)
	} else if err != nil {
		return err
	}
	procs := make([]*image.Process, len(x.tables))
	for i, t := range x.tables {
		procs[i] = t.want
	}
	r := x.restorer()
	who := r.Registrars(procs)
	err := x.each(func(t *table) error {
		b := t.f.Batch(t.f.Leader())
		if err := r.Register(b, t.f.PID, t.want, who); err != nil {
			return err
		}
		x.signal(b, t.want, fdkind.ByNumber(t.want))
		if err := b.Run(ctx); err != nil {
			return err
		}
		return r.RegisterClosed(ctx, t.want, who)
	})
	if err != nil {
		return err
	}
	for _, t := range x.tables { // one at a time: Note is not safe for concurrent use
		if err := x.takeLeases(ctx, t.f, t.want); err != nil {
			return fmt.Errorf("process %d: %w", t.want.PID, err)
		}
	}
	return nil
}
