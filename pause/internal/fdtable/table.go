// Package fdtable finds out which descriptors the frozen processes of a pod have, and which of them share
// an open file description. A [Table] serves one stall: a checkpoint captures and describes it, a rollback
// plans which of its descriptions are reused. Locks and leases are here; what depends on the kind of a
// description is in package fdkind.
package fdtable

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
)

// Options configures Scan. pause.Config explains the fields.
type Options struct {
	fdkind.Options
	Files       job.FilePolicy
	Own         func(path string) bool
	Removed     func(path string) string
	HiddenLinks func(open string) uint64

	// ScanTCP, unless nil, makes Set from the descriptors that Scan has listed. The caller closes that set.
	ScanTCP func([]socket.Process) (*socket.Set, error)
}

// Table is the inventory of descriptors of all processes of a pod.
type Table struct {
	fdkind.Inventory
	cfg      Options
	byPID    map[int][]*fdkind.Descriptor              // of the listed processes
	byNum    map[[2]int]*fdkind.Descriptor             // by pid and number
	byID     map[fdkind.Identity][]*fdkind.Description // in the order of kcmp(2)
	names    *otherNames
	nameless map[fdkind.FileKey]bool // deleted files that are open for writing
}

// Scan lists the descriptors of procs and finds out which of them share a description. The table
// must be closed.
func Scan(ctx context.Context, cfg Options, procs []*tree.Process, obs *tree.Obstacles) (_ *Table, err error) {
	t := &Table{cfg: cfg, byNum: map[[2]int]*fdkind.Descriptor{}, byID: map[fdkind.Identity][]*fdkind.Description{}}
	t.Options, t.AddInFlight, t.names = cfg.Options, t.addInFlight, newOtherNames(cfg.History)
	t.byPID = map[int][]*fdkind.Descriptor{}
	t.Find = func(pid, num int) *fdkind.Descriptor { return t.byNum[[2]int{pid, num}] }
	defer func() {
		if t.report(obs); err != nil {
			t.Close()
		}
	}()
	var list []*fdkind.Process
	for _, p := range procs {
		list = append(list, &fdkind.Process{Rank: p.Rank, PID: p.PID, Frozen: p.Frozen})
	}
	if err := t.list(ctx, list...); err != nil {
		return nil, err
	}
	if err := t.scanTCP(obs); err != nil {
		return nil, err
	}
	if err := t.listServers(); err != nil {
		return nil, err
	}
	if err := t.Survey(); err != nil {
		return nil, err
	}
	for _, o := range t.Files {
		if err := t.join(o); err != nil {
			return nil, fmt.Errorf("rank %d descriptor %d: %w", o.P.Rank, o.Num, err)
		}
	}
	for _, d := range t.Descs { // before we open any file
		if err := t.checkLease(d); err != nil {
			return nil, err
		}
	}
	t.noteNameless()
	return t, nil
}

// scanTCP sets Set.
func (t *Table) scanTCP(obs *tree.Obstacles) (err error) {
	if t.cfg.ScanTCP == nil {
		return nil
	}
	procs := make([]socket.Process, len(t.Procs))
	for i, p := range t.Procs {
		list := make([]socket.Descriptor, len(t.byPID[p.PID]))
		for k, o := range t.byPID[p.PID] {
			list[k] = socket.Descriptor{FD: o.Num, Link: o.Link, Flags: o.Info.Flags}
		}
		procs[i] = socket.Process{PID: p.PID, Rank: p.Rank, Frozen: p.Frozen, Descriptors: &list}
	}
	if t.Set, err = t.cfg.ScanTCP(procs); err != nil {
		return err
	}
	for _, o := range t.Set.Obstacles() {
		obs.List, obs.Retry = append(obs.List, o.String()), obs.Retry && o.Retry
	}
	return nil
}

// MayHaveOwners returns the descriptors of a process, except for those that are known to have no owner and no signal.
func (t *Table) MayHaveOwners(pid int) (fds []int) {
	for _, o := range t.byPID[pid] {
		if !t.Set.Unowned(o.Cookie()) {
			fds = append(fds, o.Num)
		}
	}
	return fds
}

// report moves the obstacles that the kinds have found to obs.
func (t *Table) report(obs *tree.Obstacles) {
	for _, o := range t.Obstacles {
		add := obs.Add
		if o.Retry {
			add = obs.AddRetry
		}
		add(&tree.Process{Rank: o.P.Rank, PID: o.P.PID}, "%s", o.Text)
	}
	t.Obstacles = nil
}

// Close closes our descriptors.
func (t *Table) Close() {
	for _, fd := range t.Held {
		_ = unix.Close(fd) // a duplicate
	}
	t.Held = nil
}

// list adds processes and their descriptors to the table.
func (t *Table) list(ctx context.Context, procs ...*fdkind.Process) error {
	found, err := tree.Gather(procs, func(p *fdkind.Process) ([]*fdkind.Descriptor, error) { return readDescriptors(ctx, p) })
	if err != nil {
		return err
	}
	for i, p := range procs {
		t.Procs, t.byPID[p.PID] = append(t.Procs, p), found[i]
		for _, o := range found[i] {
			t.add(o)
		}
	}
	return nil
}

func (t *Table) addInFlight(rank job.Rank, fd int) (*fdkind.Descriptor, error) {
	o, err := t.look(&fdkind.Process{Rank: rank, PID: os.Getpid()}, fd)
	if err != nil {
		return nil, err
	}
	if err := t.join(o); err != nil {
		return nil, err
	}
	return o, t.checkLease(t.Descs[o.Desc-1])
}

// readDescriptors returns the descriptors of p as /proc shows them.
func readDescriptors(ctx context.Context, p *fdkind.Process) ([]*fdkind.Descriptor, error) {
	nums, err := procfs.FDs(p.PID)
	if err != nil {
		return nil, err
	}
	dir, err := procfs.OpenDescriptors(p.PID)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	list := make([]*fdkind.Descriptor, len(nums))
	for i, num := range nums {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		o := &fdkind.Descriptor{P: p, Num: num}
		o.Link, o.Info, err = dir.Read(num, &o.Stat)
		progress.Made()
		if err == nil && o.IsTerminal() && o.Info.Flags&unix.O_CLOEXEC != 0 { // or so /proc says
			var closes bool
			if closes, err = process.ClosesOnExec(ctx, p.Frozen, num); !closes {
				o.Info.Flags &^= unix.O_CLOEXEC
			}
		}
		if list[i] = o; err != nil {
			return nil, fmt.Errorf("rank %d descriptor %d: %w", p.Rank, num, err)
		}
	}
	return list, nil
}

// look adds one descriptor of a process that is not listed.
func (t *Table) look(p *fdkind.Process, num int) (*fdkind.Descriptor, error) {
	dir, err := procfs.OpenDescriptors(p.PID)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	o := &fdkind.Descriptor{P: p, Num: num}
	if o.Link, o.Info, err = dir.Read(num, &o.Stat); err != nil {
		return nil, err
	}
	t.add(o)
	return o, nil
}

// add adds one descriptor to the table.
func (t *Table) add(o *fdkind.Descriptor) {
	t.translate(o)
	t.resolveName(o)
	o.Dup = func() (int, error) { return ptrace.Dup(t.Sys, o.P.PID, o.P.Frozen, o.Num) }
	t.Files, t.byNum[[2]int{o.P.PID, o.Num}] = append(t.Files, o), o
}

// join finds the description of a descriptor.
func (t *Table) join(o *fdkind.Descriptor) (err error) {
	if err := errors.Join(t.Identify(o), o.ReadLease()); err != nil {
		return err
	}
	if o.Locks, err = fdkind.HeldLocks(o.Info); err != nil {
		t.Refuse(o, "%v", err)
	}
	at, same, err := t.place(o)
	if err != nil {
		return err
	}
	if same {
		d := t.byID[o.ID][at]
		d.Holders, o.Desc = append(d.Holders, o), d.Num
		return nil
	}
	d, err := t.AddDescription(o)
	d.Locks = process.ImageLocks(o.Locks, o.Num, false)
	t.byID[o.ID] = slices.Insert(t.byID[o.ID], at, d)
	return err
}

// place finds the description of o among those with the same identity, or the index at which to insert
// it. It is a binary search, because a program may open the same file thousands of times.
func (t *Table) place(o *fdkind.Descriptor) (at int, same bool, err error) {
	at, same = slices.BinarySearchFunc(t.byID[o.ID], o, func(d *fdkind.Description, o *fdkind.Descriptor) int {
		h := d.Holders[0]
		order, failed := t.Sys.Kcmp(h.P.PID, o.P.PID, kernel.KcmpFile, uintptr(h.Num), uintptr(o.Num))
		err = errors.Join(err, failed)
		if order == 1 {
			return -1
		}
		return order
	})
	return at, same, err
}

// Capture fills in the state of every description. TCP ends come from the streams, after their own capture.
func (t *Table) Capture(ctx context.Context, obs *tree.Obstacles) error {
	defer t.report(obs)
	for _, sockets := range []bool{true, false} { // sockets add the descriptors in flight
		for i := 0; i < len(t.Descs); i++ { // it grows
			d := t.Descs[i]
			k := fdkind.Of(&d.Description)
			if k.Capture == nil || sockets != (k.Format == unix.S_IFSOCK) {
				continue
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := k.Capture(&t.Inventory, d, d.Holders[0]); err != nil {
				return fmt.Errorf("%v: %w", d.Holders[0], err)
			}
		}
	}
	return nil
}

// CaptureShared describes the message queues and deleted entries that descriptions refer to. images has
// the captured processes, by pid.
//
// Expected errors: *tree.Refusal.
func (t *Table) CaptureShared(images map[int]*image.Process) ([]image.Queue, []image.DeletedEntry, error) {
	queues, err := t.CaptureQueues()
	if errors.Is(err, fdkind.ErrNotifies) {
		err = &tree.Refusal{Obstacles: []string{err.Error()}}
	}
	if err != nil {
		return nil, nil, err
	}
	deleted, obs := t.CaptureDeleted(images), &tree.Obstacles{}
	t.report(obs)
	return queues, deleted, obs.Err()
}

// Describe gives images, which is by pid, their descriptors, locks, leases and terminals, and returns the
// descriptions.
func (t *Table) Describe(images map[int]*image.Process) []image.Description {
	of := make(map[int][]*fdkind.Descriptor, len(images))
	for _, o := range t.Files {
		of[o.P.PID] = append(of[o.P.PID], o)
	}
	for pid, im := range images {
		im.FDs, im.Locks, im.Leases = nil, processLocks(of[pid]), t.leases(of[pid])
		for _, o := range of[pid] {
			im.FDs = append(im.FDs, image.FD{Num: o.Num, CloExec: o.Info.Flags&unix.O_CLOEXEC != 0, Desc: o.Desc})
		}
		addUnowned(im, of[pid])
	}
	t.DescribeTerminals(images)
	t.describeServers()
	descs := make([]image.Description, len(t.Descs))
	for i, d := range t.Descs {
		descs[i] = d.Description
	}
	return descs
}

// addUnowned records the descriptors with O_ASYNC that have no owner. An image without such an entry has lost it.
func addUnowned(im *image.Process, list []*fdkind.Descriptor) {
	owned := map[int]bool{}
	for _, o := range im.Owners {
		owned[o.FD] = true
	}
	for _, o := range list {
		if o.Info.Flags&unix.O_ASYNC != 0 && !owned[o.Num] {
			im.Owners = append(im.Owners, image.FileOwner{FD: o.Num})
		}
	}
}

// noteNameless notes the deleted files that are open for writing. Mappings are examined while
// descriptors in flight are still being added to the table, so that code cannot read the table itself.
func (t *Table) noteNameless() {
	t.nameless = map[fdkind.FileKey]bool{}
	for _, d := range t.Descs {
		if o := d.Holders[0]; (d.Kind == image.FDFile || d.Kind == image.FDMemfd) && o.Stat.Nlink == 0 && d.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			t.nameless[o.Key()] = true
		}
	}
}

// Writes reports whether the program can write what the private mapping m shows: through a descriptor,
// or through a shared mapping in maps that covers it.
func (t *Table) Writes(m *procfs.Map, maps []procfs.Map) bool {
	return t.nameless[fdkind.FileKey{Dev: m.Dev, Ino: m.Ino}] || slices.ContainsFunc(maps, func(s procfs.Map) bool {
		return s.Shared && s.Dev == m.Dev && s.Ino == m.Ino && s.Prot&unix.PROT_WRITE != 0 &&
			s.Offset <= m.Offset && m.Offset+m.Len() <= s.Offset+s.Len()
	})
}
