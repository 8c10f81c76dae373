package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/stream/message"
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
		if err = cmp.Or(err, ctx.Err()); err != nil {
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

// isOwn reports whether this package had to restore the state of description id. Package stream
// finishes its work on TCP sockets only when they are released.
func (x *Descriptions) isOwn(id int) bool {
	return x.FD(id) >= 0 && !x.lent[id-1] && x.Want[id-1].Kind != image.FDExternal
}

// lookAtAll returns a descriptor of every description that we have, by id: one that the last
// look has found, or else ours.
func (x *Descriptions) lookAtAll() (have []descriptor, err error) {
	have = make([]descriptor, len(x.Want)+1)
	for _, t := range x.tables {
		for _, d := range t.have {
			have[d.Desc] = d
		}
	}
	have[0] = descriptor{}
	for id := 1; id < len(have); id++ {
		if have[id].info != nil || x.FD(id) < 0 {
			continue
		}
		if have[id], err = readDescriptor(os.Getpid(), x.FD(id)); err != nil {
			return nil, x.named(id, err)
		}
	}
	return have, nil
}

// compare returns how description id differs from the image.
func (x *Descriptions) compare(have []descriptor, id int) ([]Left, error) {
	want, fd := &x.Want[id-1], x.FD(id)
	if is, err := isOfKind(fd, want); err != nil || !is {
		return []Left{{What: "its kind"}}, err
	}
	list := descriptionLeft(have, id, want)
	names, err := message.Differences(x.Sys, fd, want)
	for _, name := range names {
		list = append(list, Left{What: name})
	}
	return list, err
}

// isOfKind reports whether our descriptor fd is of the kind of want.
func isOfKind(fd int, want *image.Description) (bool, error) {
	var format uint32
	switch want.Kind {
	case image.FDFile, image.FDMemfd:
		if format = unix.S_IFREG; want.File != nil {
			format = want.File.Mode & unix.S_IFMT
		}
	case image.FDDevice, image.FDTTY, image.FDPty:
		format = unix.S_IFCHR
	case image.FDPipe, image.FDFifo:
		format = unix.S_IFIFO
	case image.FDUnix, image.FDUnixPair, image.FDUDP, image.FDNetlink, image.FDRaw:
		format = unix.S_IFSOCK
	case image.FDEventfd, image.FDTimerfd, image.FDSignalfd, image.FDPidfd:
		return hasLink(fd, "anon_inode:["+string(want.Kind)+"]")
	case image.FDEpoll:
		return hasLink(fd, "anon_inode:[eventpoll]")
	case image.FDInotify:
		return hasLink(fd, "anon_inode:inotify")
	default:
		return true, nil // only the call that made it distinguishes it from the others
	}
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st)
	return uint32(st.Mode)&unix.S_IFMT == format, err
}

func hasLink(fd int, want string) (bool, error) {
	link, err := os.Readlink(self(fd))
	return link == want, err
}

// descriptionLeft compares the /proc state of description id with want. have is by id. It is pure.
func descriptionLeft(have []descriptor, id int, want *image.Description) (list []Left) {
	compared := settable | FixedFlags
	if want.Path != "" && want.Pty == nil { // open(2) takes O_ASYNC for any file, to no effect, and then nothing changes it
		compared &^= unix.O_ASYNC
	}
	now := have[id].info
	differs := func(what string, is, was any) {
		if is != was {
			list = append(list, Left{What: fmt.Sprintf("%s %v, not %v", what, is, was), Shared: what == "offset"})
		}
	}
	differs("flags", octal(now.Flags&compared), octal(want.Flags&compared))
	switch {
	case want.File != nil:
		differs("offset", now.Pos, want.File.Offset)
	case want.Event != nil:
		differs("counter", now.EventCount, want.Event.Count)
	case want.Timer != nil:
		differs("clock", now.TimerClock, want.Timer.Clock)
		differs("interval in ns", now.TimerIntvlNS, want.Timer.IntervalNS)
	case want.Kind == image.FDSignalfd:
		differs("signals", now.SigMask, want.SigMask)
	case want.Kind == image.FDEpoll && !sameEntries(have, now.Epoll, want.Epoll):
		list = append(list, Left{What: "its entries"})
	}
	if !sameLocks(ImageLocks(have[id].locks, 0, false), want.Locks) {
		list = append(list, Left{What: "its locks"})
	}
	return list
}

type octal int

func (o octal) String() string { return fmt.Sprintf("%#o", int(o)) }

// sameEntries compares the entries of an epoll set. Their files are identified by inode: kcmp(2)
// would walk the set for each.
func sameEntries(have []descriptor, now []proc.EpollTarget, want []image.EpollItem) bool {
	const always = unix.EPOLLERR | unix.EPOLLHUP // added to every entry, also to a one-shot that had fired
	is, was := map[proc.EpollTarget]int{}, map[proc.EpollTarget]int{}
	known := true
	for _, e := range want {
		known = known && e.Desc < len(have) && have[e.Desc].info != nil && have[e.Desc].info.Ino != 0 // reported since Linux 5.14
	}
	for _, e := range want {
		t := proc.EpollTarget{FD: e.FD, Events: e.Events | always, Data: e.Data}
		if known {
			t.Ino = have[e.Desc].info.Ino
		}
		was[t]++
	}
	for _, e := range now {
		t := proc.EpollTarget{FD: e.FD, Events: e.Events | always, Data: e.Data}
		if known {
			t.Ino = e.Ino
		}
		is[t]++
	}
	return maps.Equal(is, was)
}

// twins finds descriptions that were two at the epoch and are one now. They are neighbours in the
// order of kcmp(2).
func (x *Descriptions) twins(have []descriptor) (pairs [][2]int, err error) {
	var ids []int
	for id := 1; id < len(have); id++ {
		if x.isOwn(id) {
			ids = append(ids, id)
		}
	}
	pid := os.Getpid()
	order := func(a, b int) int {
		if c := cmp.Compare(have[a].info.Ino, have[b].info.Ino); c != 0 {
			return c
		}
		c, failed := x.Sys.Kcmp(pid, pid, kernel.KcmpFile, uintptr(x.FD(a)), uintptr(x.FD(b)))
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
