package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/stream/message"
	"github.com/lampause/lampause/job"
)

// Descriptions are the open file descriptions of an image while they are being restored, and the
// descriptors that refer to them in the processes. We hold a descriptor for each: a duplicate of a
// surviving one (Keep), one from outside (Lend), or a newly made one. Package restore gives
// the order of the steps. Ids count from 1, as in images.
type Descriptions struct {
	Sys   *kernel.Sys
	Want  []image.Description
	Procs []*image.Process // all processes that use them
	Root  string           // their file tree, as we reach it
	Files job.FilePolicy
	// Undone reports whether another component has already restored a file. Nil: no such files.
	Undone func(path string) bool
	Permit Permit
	Guard  Guard

	// NowIs is set for a rollback in place, where a path must lead to the very file of the epoch. It is
	// told where the file of d is when that was restored, and so may be a new one. A restart accepts a copy.
	NowIs func(d *image.Description, at string) error
	// Object opens the memory or file of description id, which exists only in the image.
	Object func(id int) (fd int, err error)
	// PID returns the process of a pidfd, as we see it.
	PID func(d *image.Description) (pid int, err error)
	// Note is called for state that is not as it was.
	Note func(job.Note)
	// Bound are the names of the unix sockets that the processes have now: their files
	// may be replaced.
	Bound map[message.Bound]bool
	// BindInside binds our unix socket to a path on a mount that only the processes have. It may be nil.
	BindInside func(fd int, name []byte) error
	// MakeWay makes live UDP sockets that are not kept release their addresses. Nil: there are none.
	MakeWay func(udp *message.UDP) error

	aside   *aside.Store // of Guard
	tables  []*table     // since Install
	sockets *sockets     // between MakeAll and ResetAll

	fds     []int // 0: none
	lent    []bool
	held    []int // other descriptors of ours, which Close closes
	queues  []int // subset of held, by index of Manifest.Queues
	entries []int // subset of held, by index of Manifest.Deleted
	// standIn are terminals that a process has to open as /dev/tty: see OpenControl.
	standIn map[int]bool
}

// FD returns our descriptor of description id, or -1 if we have none.
func (x *Descriptions) FD(id int) int {
	if id < 1 || id > len(x.fds) {
		return -1
	}
	return x.fds[id-1] - 1
}

// Keep takes ownership of descriptor fd as description id.
func (x *Descriptions) Keep(id, fd int) {
	if x.fds == nil {
		x.fds, x.lent = make([]int, len(x.Want)), make([]bool, len(x.Want))
	}
	x.fds[id-1] = fd + 1
}

// Lend is Keep for a descriptor that stays the caller's.
func (x *Descriptions) Lend(id, fd int) {
	x.Keep(id, fd)
	x.lent[id-1] = true
}

// Close closes our descriptors.
func (x *Descriptions) Close() error {
	errs := []error{x.closeSockets()}
	for i, fd := range x.fds {
		if fd > 0 && !x.lent[i] {
			errs = append(errs, unix.Close(fd-1))
		}
	}
	for _, fd := range x.held {
		errs = append(errs, unix.Close(fd))
	}
	x.fds, x.lent, x.held = nil, nil, nil
	return errors.Join(errs...)
}

// keep is Keep for the results of a call that may have failed.
func (x *Descriptions) keep(id, fd int, err error) error {
	if err == nil {
		x.Keep(id, fd)
	}
	return err
}

// errClosed means that a description is no longer open anywhere and cannot be recreated.
var errClosed = errors.New("it was closed since the epoch and cannot be made again")

// MakeAll makes every description for which we have no descriptor, except those that the caller
// makes later (nil: none). Call Keep and Lend first: a missing description may refer to the same
// file as a surviving one.
//
// Expected errors: those of Make; of message.Unix.Make and message.UDP.Make.
func (x *Descriptions) MakeAll(later func(d *image.Description) bool) error {
	for i := range x.Want {
		d := &x.Want[i]
		if x.FD(i+1) >= 0 || d.Unix != nil || d.UDP != nil || later != nil && later(d) {
			continue
		}
		if err := x.Make(i + 1); err != nil {
			return x.named(i+1, err)
		}
	}
	return x.makeSockets()
}

// ResetAll puts the state of every description back, after MakeAll. Messages in sockets
// come last: they may carry any other description.
//
// Expected errors: those of Reset; of message.Unix.Fill and message.UDP.Fill.
func (x *Descriptions) ResetAll(ctx context.Context) error {
	for i := range x.Want {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := x.Reset(i + 1); err != nil {
			return x.named(i+1, err)
		}
	}
	return x.fillSockets()
}

// name describes description id for messages.
func (x *Descriptions) name(id int) string {
	d := &x.Want[id-1]
	what := strings.TrimSpace(fmt.Sprintf("%s %s%s", d.Kind, d.Path, d.External))
	for _, p := range x.Procs {
		if i := slices.IndexFunc(p.FDs, func(fd image.FD) bool { return fd.Desc == id }); i >= 0 {
			return fmt.Sprintf("descriptor %d (%s) of process %d", p.FDs[i].Num, what, p.PID)
		}
	}
	return fmt.Sprintf("descriptor in flight (%s)", what)
}

func (x *Descriptions) named(id int, err error) error { return fmt.Errorf("%s: %w", x.name(id), err) }

// Make recreates description id, together with the other descriptions of the same pipe or
// pseudo-terminal. Reset restores their state.
//
// Expected errors: those of OpenSame, Object and PID; of the calls that make it.
func (x *Descriptions) Make(id int) error {
	d := &x.Want[id-1]
	if d.Object != 0 {
		fd, err := x.Object(id)
		return x.keep(id, fd, err)
	}
	fd, err := -1, error(nil)
	switch d.Kind {
	case image.FDFile:
		fd, err = x.openFile(id)
	case image.FDDevice, image.FDTTY:
		fd, err = x.openDevice(id)
	case image.FDPipe:
		return x.makePipe(d.Pipe.ID)
	case image.FDFifo:
		return x.openFifo(id)
	case image.FDPty:
		return x.makePty(id)
	case image.FDEventfd:
		kind := unix.EFD_CLOEXEC
		if d.Event.Semaphore {
			kind |= unix.EFD_SEMAPHORE
		}
		fd, err = unix.Eventfd(0, kind)
	case image.FDEpoll:
		fd, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	case image.FDInotify:
		fd, err = unix.InotifyInit1(unix.IN_CLOEXEC)
	case image.FDTimerfd:
		fd, err = unix.TimerfdCreate(d.Timer.Clock, unix.TFD_CLOEXEC)
	case image.FDSignalfd:
		var set unix.Sigset_t
		set.Val[0] = d.SigMask
		fd, err = unix.Signalfd(-1, &set, unix.SFD_CLOEXEC)
	case image.FDPidfd:
		fd, err = x.openPidfd(d)
	case image.FDQueue:
		fd, err = openQueue(self(x.queues[d.Queue-1]), d.Flags&(unix.O_ACCMODE|unix.O_PATH))
	case image.FDDeleted:
		fd, err = x.openDeleted(d)
	case image.FDNamespace:
		fd, err = x.openNamespace(d)
	case image.FDNetlink:
		fd, err = message.MakeNetlink(x.Sys, d.Netlink)
	case image.FDRaw:
		fd, err = message.MakeRaw(x.Sys, d.Raw)
	default:
		err = errClosed
	}
	return x.keep(id, fd, err)
}

// openFile opens a file by its path. A program may be writing to a file that it created without
// write permission, as cp(1) does when it copies a read-only file. As the owner we grant ourselves
// the permission temporarily. A file that was protected since the epoch stays protected.
func (x *Descriptions) openFile(id int) (int, error) {
	want := &x.Want[id-1]
	flags := want.OpenFlags()
	fd, denied := x.open(id, flags)
	if !errors.Is(denied, unix.EACCES) {
		return fd, denied
	}
	at, err := x.open(id, unix.O_PATH|unix.O_CLOEXEC)
	if err != nil {
		return -1, denied
	}
	defer func() { _ = unix.Close(at) }() // O_PATH
	var st unix.Stat_t
	if unix.Fstat(at, &st) != nil || want.File == nil || want.File.Mode&0o600&^st.Mode != 0 || unix.Chmod(self(at), st.Mode&0o7777|0o600) != nil {
		return -1, denied
	}
	fd, err = x.open(id, flags)
	if back := unix.Chmod(self(at), st.Mode&0o7777); back != nil && err == nil {
		return -1, errors.Join(back, unix.Close(fd))
	}
	return fd, err
}

// openDevice opens a device. The file now at its path must still be a device.
func (x *Descriptions) openDevice(id int) (int, error) {
	fd, err := x.open(id, x.Want[id-1].OpenFlags())
	if err != nil {
		return -1, err
	}
	var st unix.Stat_t
	if err = unix.Fstat(fd, &st); err == nil && st.Mode&unix.S_IFMT != unix.S_IFCHR {
		err = fmt.Errorf("%w: it is no device any more", image.ErrMismatch)
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func (x *Descriptions) openPidfd(d *image.Description) (int, error) {
	pid, err := x.PID(d)
	if err != nil {
		return -1, err
	}
	const settable = unix.O_NONBLOCK | unix.O_EXCL // PIDFD_NONBLOCK, PIDFD_THREAD
	return unix.PidfdOpen(pid, d.Flags&settable)
}

// self is the link to the file behind a descriptor of ours.
func self(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// makePipe makes a pipe. An end that no process had is closed again. Ends that the program had
// opened through /proc, which gives them O_LARGEFILE, are reopened the same way.
func (x *Descriptions) makePipe(pipe uint64) (err error) {
	var ends [2]int
	var given [2]bool
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Close(ends[0]), unix.Close(ends[1])) }()
	for i := range x.Want {
		d := &x.Want[i]
		if d.Kind != image.FDPipe || d.Pipe.ID != pipe {
			continue
		}
		side := 0
		if d.Pipe.Write {
			side = 1
		}
		const largeFile = 0x8000 // x/sys has 0, as the C library does
		var fd int
		if d.Flags&largeFile == 0 && !given[side] {
			given[side] = true
			fd, err = unix.FcntlInt(uintptr(ends[side]), unix.F_DUPFD_CLOEXEC, 0)
		} else {
			fd, err = unix.Open(self(ends[side]), d.OpenFlags()|unix.O_NONBLOCK, 0)
		}
		if err := x.keep(i+1, fd, err); err != nil {
			return err
		}
	}
	return nil
}

// openFifo opens all missing descriptions of a FIFO. It first opens the FIFO for both directions,
// so that no open blocks.
func (x *Descriptions) openFifo(id int) (err error) {
	first := &x.Want[id-1]
	open := x.open
	if first.Pipe.Deleted {
		dir, err := os.MkdirTemp("", "lam-fifo-")
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		name := filepath.Join(dir, "fifo")
		if err := unix.Mkfifo(name, 0o600); err != nil {
			return err
		}
		open = func(_, flags int) (int, error) { return unix.Open(name, flags, 0) }
	}
	if !first.Pipe.Alone {
		both, err := open(id, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC)
		if err != nil {
			return err
		}
		defer func() { _ = unix.Close(both) }() // nothing is written through it
	}
	for i := range x.Want {
		d := &x.Want[i]
		if d.Kind != image.FDFifo || d.Pipe.ID != first.Pipe.ID || x.FD(i+1) >= 0 {
			continue
		}
		fd, err := open(i+1, d.OpenFlags()|unix.O_NONBLOCK)
		if err := x.keep(i+1, fd, err); err != nil {
			return err
		}
	}
	return nil
}
