package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
)

// Verify is the second look at descriptors, after everything is restored: the plan of each table
// must now be empty, and each description must match the image. left names what differs. The
// contents of files and queues and the remaining time of timers are not compared. For descriptions
// from outside, and for TCP sockets, only the identity is compared.
//
// Expected errors: those of reading /proc, and of kcmp(2).
func (x *Descriptions) Verify(ctx context.Context) (left []Left, err error) {
	if err := x.each(func(t *table) error { return x.look(ctx, t) }); err != nil {
		return nil, err
	}
	add := func(who string, list []Left) {
		for _, l := range list {
			l.What = fmt.Sprintf("%s: %s: %v", who, l.What, errUnsettled)
			left = append(left, l)
		}
	}
	for _, t := range x.tables {
		add(fmt.Sprintf("table of process %d", t.want.PID), t.plan.left())
	}
	have, err := x.lookAtAll()
	if err != nil {
		return nil, err
	}
	for id := 1; id < len(have); id++ {
		if !x.isOwn(id) {
			continue
		}
		list, err := x.compare(have, id)
		if err = cmp.Or(x.Trim(), err, ctx.Err()); err != nil {
			return nil, x.named(id, err)
		}
		if len(list) > 0 {
			add(x.name(id), list)
		}
	}
	twins, err := x.twins(have)
	for _, ids := range twins {
		add(x.name(ids[0]), []Left{{What: "it shares its description with " + x.name(ids[1])}})
	}
	return left, err
}

// left names what a plan would change.
func (p *tablePlan) left() (list []Left) {
	add := func(format string, num int) { list = append(list, Left{What: fmt.Sprintf(format, num)}) }
	for _, num := range p.close {
		add("descriptor %d is open", num)
	}
	for _, fd := range p.install {
		add("descriptor %d is closed, or of another description", fd.Num)
	}
	for _, fd := range p.flag {
		add("close-on-exec of descriptor %d", fd.Num)
	}
	if len(p.close)+len(p.install) == 0 { // else all locks are in the plan
		for _, f := range p.locks {
			add("locks of the file of descriptor %d", f.fd)
		}
	}
	return list
}

// isOwn reports whether this package had to restore the state of description id. Package socket
// finishes its work on TCP sockets only when they are released.
func (x *Descriptions) isOwn(id int) bool {
	return x.Has(id) && !x.lent[id-1] && !fdkind.Of(&x.Want[id-1]).Foreign
}

// lookAtAll returns the state of a descriptor of every description that we have, by id: one that the last
// look has found, or else ours.
func (x *Descriptions) lookAtAll() (have []*procfs.FDInfo, err error) {
	have = make([]*procfs.FDInfo, len(x.Want)+1)
	for _, t := range x.tables {
		for _, d := range t.have {
			have[d.Desc] = d.info
		}
	}
	have[0] = nil
	for id := 1; id < len(have); id++ {
		if have[id] != nil || !x.Has(id) {
			continue
		}
		if have[id], err = procfs.ReadFDInfo(x.file(id).Where()); err != nil {
			return nil, x.named(id, err)
		}
	}
	return have, nil
}

// compare returns how description id differs from the image.
func (x *Descriptions) compare(have []*procfs.FDInfo, id int) (list []Left, _ error) {
	want, fd := &x.Want[id-1], x.FD(id)
	if is, err := isOfKind(fd, want); err != nil || !is {
		return []Left{{What: "its kind"}}, err
	}
	c := &fdkind.Comparison{Sys: x.Sys, Want: want, FD: fd, Now: have[id], All: have}
	c.Report = func(what string, shared bool) { list = append(list, Left{What: what, Shared: shared}) }
	compared := settable | FixedFlags
	if want.Path != "" && want.Pty == nil { // open(2) takes O_ASYNC for any file, to no effect, and then nothing changes it
		compared &^= unix.O_ASYNC
	}
	c.Equal("flags", octal(c.Now.Flags&compared), octal(want.Flags&compared))
	if verify := fdkind.Of(want).Verify; verify != nil {
		verify(c)
	}
	locks, err := fdkind.HeldLocks(c.Now)
	if !sameLocks(ImageLocks(locks, 0, false), want.Locks) {
		c.Report("its locks", false)
	}
	return list, errors.Join(c.Err, err)
}

// isOfKind reports whether our descriptor fd is of the kind of want.
func isOfKind(fd int, want *image.Description) (bool, error) {
	k := fdkind.Of(want)
	format := k.Format
	switch {
	case k.Link != "":
		link, err := os.Readlink(procfs.OwnFD(fd))
		return link == k.Link, err
	case want.File != nil:
		format = want.File.Mode & unix.S_IFMT
	case format == 0:
		return true, nil // only the call that made it distinguishes it from the others
	}
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st)
	return uint32(st.Mode)&unix.S_IFMT == format, err
}

type octal int

func (o octal) String() string { return fmt.Sprintf("%#o", int(o)) }

// twins finds descriptions that were two at the epoch and are one now. They are neighbours in the
// order of kcmp(2).
func (x *Descriptions) twins(have []*procfs.FDInfo) (pairs [][2]int, err error) {
	var ids []int
	for id := 1; id < len(have); id++ {
		if x.isOwn(id) {
			ids = append(ids, id)
		}
	}
	order := func(a, b int) int {
		if c := cmp.Compare(have[a].Ino, have[b].Ino); c != 0 {
			return c
		}
		pidA, fdA := x.file(a).Where()
		pidB, fdB := x.file(b).Where()
		c, failed := x.Sys.Kcmp(pidA, pidB, kernel.KcmpFile, uintptr(fdA), uintptr(fdB))
		if err = errors.Join(err, failed); c == 1 {
			return -1
		}
		return c
	}
	slices.SortFunc(ids, order)
	for i := 1; i < len(ids); i++ {
		if order(ids[i-1], ids[i]) == 0 && err == nil {
			pairs = append(pairs, [2]int{ids[i-1], ids[i]})
		}
	}
	return pairs, err
}
