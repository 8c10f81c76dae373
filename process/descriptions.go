package process

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/socket/datagram"
	"github.com/lampause/lampause/process/socket/message"
)

// Descriptions are the open file descriptions of an image while they are being restored, and the
// descriptors that refer to them in the processes. We hold each, in a fdstore.Store: a duplicate of a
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
	// Abstract translates the abstract names of unix sockets. It may be nil.
	Abstract *netnames.Abstract
	// BindInside binds our unix socket to a path on a mount that only the processes have. It may be nil.
	BindInside func(fd int, name []byte) error
	// MakeWay makes live UDP sockets that are not kept release their addresses. Nil: there are none.
	MakeWay func(udp *message.UDP) error
	// Datagrams gets the UDP sockets of a pod in the network of its host. It is nil elsewhere.
	Datagrams *datagram.Relay
	// Logs are the caller's own descriptors for output. A description that writes to the same file shares its offset.
	Logs []int

	aside  *aside.Store // of Guard
	tables []*table     // since Install
	held   fdkind.Held

	mappedFiles map[string]uint64 // inode numbers by path, for restoredAsObject

	store *fdstore.Store
	files []*fdstore.File // by index of Want
	lent  []bool
}

// restorer returns x as the kinds see it. Callers may change the fields of x between steps.
func (x *Descriptions) restorer() *fdkind.Restorer {
	return &fdkind.Restorer{
		Held: &x.held, Sys: x.Sys, Want: x.Want, Root: x.Root, Files: x.Files, Bound: x.Bound, Store: x.storage(), File: x.file, Put: x.put, Undone: x.undone,
		NowIs: x.NowIs, PID: x.PID, Note: x.Note, BindInside: x.BindInside, MakeWay: x.MakeWay, ResetLength: x.resetLength,
		Datagrams: x.Datagrams, Abstract: x.Abstract, Logs: x.Logs,
	}
}

func (x *Descriptions) undone(path string) bool { return x.Undone != nil && x.Undone(path) }

func (x *Descriptions) storage() *fdstore.Store {
	if x.store == nil {
		x.store = fdstore.New(x.Sys)
	}
	return x.store
}

func (x *Descriptions) file(id int) *fdstore.File {
	if id < 1 || id > len(x.files) {
		return nil
	}
	return x.files[id-1]
}

func (x *Descriptions) put(id int, f *fdstore.File) {
	if x.files == nil {
		x.files, x.lent = make([]*fdstore.File, len(x.Want)), make([]bool, len(x.Want))
	}
	x.files[id-1] = f
}

// Has reports whether we have description id.
func (x *Descriptions) Has(id int) bool { return x.file(id) != nil }

// FD returns our descriptor of description id, or -1 if we have none. If there are many descriptions, the
// number is valid until the next Trim, which the methods call that go through all of them.
func (x *Descriptions) FD(id int) int { return x.file(id).FD() }

// Trim bounds the descriptors that Keep and FD leave open. Loops over descriptions call it after each step.
//
// Expected errors: kernel errors with EMFILE, also if that has made FD fail.
func (x *Descriptions) Trim() error { return x.storage().Trim() }

// Keep takes ownership of descriptor fd as description id.
func (x *Descriptions) Keep(id, fd int) { x.put(id, x.storage().Keep(fd)) }

// Lend is Keep for a descriptor that stays the caller's.
func (x *Descriptions) Lend(id, fd int) { x.LendFile(id, fdstore.Lent(fd)) }

// LendFile is Lend for a file of another store.
func (x *Descriptions) LendFile(id int, f *fdstore.File) {
	x.put(id, f)
	x.lent[id-1] = true
}

// Close closes our descriptors.
func (x *Descriptions) Close() error {
	err := errors.Join(x.held.Close(), x.store.Close())
	x.store, x.files, x.lent = nil, nil, nil
	return err
}

// errClosed means that a description is no longer open anywhere and cannot be recreated.
var errClosed = errors.New("it was closed since the epoch and cannot be made again")

// MakeAll makes every description for which we have no descriptor, except those that the caller
// makes later (nil: none). Call Keep and Lend first: a missing description may refer to the same
// file as a surviving one.
//
// Expected errors: those of Make; of message.Unix.Make and message.UDP.Make.
func (x *Descriptions) MakeAll(later func(d *image.Description) bool) (err error) {
	for i := range x.Want {
		d := &x.Want[i]
		if x.Has(i+1) || fdkind.Of(d).CreateAll != nil || later != nil && later(d) {
			continue
		}
		if err := errors.Join(x.Make(i+1), x.Trim()); err != nil {
			return x.named(i+1, err)
		}
	}
	for _, k := range fdkind.All {
		if k.CreateAll != nil && err == nil {
			err = k.CreateAll(x.restorer())
		}
	}
	return err
}

// ResetAll puts the state of every description back, after MakeAll. Messages in sockets
// come last: they may carry any other description.
//
// Expected errors: those of Reset; of message.Unix.Fill and message.UDP.Fill.
func (x *Descriptions) ResetAll(ctx context.Context) (err error) {
	for i := range x.Want {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := errors.Join(x.Reset(i+1), x.Trim()); err != nil {
			return x.named(i+1, err)
		}
	}
	for _, k := range fdkind.All {
		if k.ResetAll != nil && err == nil {
			err = k.ResetAll(x.restorer())
		}
	}
	return err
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
	fd, err := -1, errClosed
	switch k := fdkind.Of(d); {
	case d.Object != 0:
		fd, err = x.Object(id)
	case k.Create != nil:
		fd, err = k.Create(x.restorer(), d)
	case k.CreateGroup != nil:
		return k.CreateGroup(x.restorer(), id)
	}
	if err == nil {
		x.Keep(id, fd)
	}
	return err
}

// FixedFlags are the flags that cannot change after a description is opened: a description in
// which they differ cannot be reset.
const FixedFlags = unix.O_ACCMODE | unix.O_PATH | unix.O_SYNC // which contains O_DSYNC

// settable are the flags that F_SETFL changes.
const settable = unix.O_APPEND | unix.O_NONBLOCK | unix.O_DIRECT | unix.O_NOATIME | unix.O_ASYNC

// Reset puts the state of description id back: offset, length, contents, flags.
// Ends of a pipe share their contents; Reset is called for each.
//
// Expected errors: image.ErrMismatch (a file is not as the policy wants it); those
// of the calls.
func (x *Descriptions) Reset(id int) error {
	w := &x.Want[id-1]
	k := fdkind.Of(w)
	if !x.Has(id) || k.Foreign || w.Flags&unix.O_PATH != 0 {
		return nil
	}
	fd := x.FD(id)
	have, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err == nil && k.Reset != nil {
		err = k.Reset(x.restorer(), w, fd)
	}
	if err == nil && (have^w.Flags)&settable != 0 {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, w.Flags&settable)
	}
	return err
}

// Watch adds the watches to the recreated inotify instances, each under its old number. Call it
// when nothing else touches files any more: the program would get events for such accesses.
//
// Expected errors: image.ErrMismatch (files of two watches are one now, or a number
// cannot be reached); those of OpenNoted and of inotify_add_watch(2).
func (x *Descriptions) Watch() error {
	r := x.restorer()
	for i := range x.Want {
		if err := errors.Join(r.Watch(i+1), x.Trim()); err != nil {
			return x.named(i+1, err)
		}
	}
	return nil
}
