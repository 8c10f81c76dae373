package process

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/stream/message"
	"github.com/lampause/lampause/job"
)

var errShort = errors.New("short transfer")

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
	w, fd := &x.Want[id-1], x.FD(id)
	if fd < 0 || w.Kind == image.FDExternal || w.TCP != nil || w.Flags&unix.O_PATH != 0 {
		return nil
	}
	have, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return err
	}
	switch w.Kind {
	case image.FDFile, image.FDMemfd:
		err = x.resetFile(w, fd)
	case image.FDPipe, image.FDFifo:
		err = x.resetPipe(id)
	case image.FDPty:
		err = x.resetPty(w, fd)
	case image.FDEventfd:
		err = resetEventfd(fd, w.Event)
	case image.FDTimerfd:
		err = x.resetTimerfd(fd, w.Timer)
	case image.FDNetlink:
		err = x.resetNetlink(fd, w.Netlink)
	case image.FDRaw:
		if w.Raw.Family == unix.AF_INET6 { // no call shows that option, and only connect(2) heeds it
			x.Note(job.Notef(job.NoteAttribute, "IPv6 raw socket of protocol %d: IPV6_PKTINFO is not kept, if the program has set it", w.Raw.Protocol))
		}
	}
	if err == nil && (have^w.Flags)&settable != 0 {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, w.Flags&settable)
	}
	return err
}

// resetFile restores the offset and, for a regular file that is open for writing, the length as
// the policy requires.
func (x *Descriptions) resetFile(w *image.Description, fd int) error {
	f := w.File
	if f == nil {
		return nil
	}
	if _, err := unix.Seek(fd, f.Offset, unix.SEEK_SET); err != nil && !errors.Is(err, unix.ESPIPE) {
		return fmt.Errorf("seek to %d: %w", f.Offset, err)
	}
	// Another node may have restored the file: ask the file server, for the program's sake too.
	var st unix.Statx_t
	if err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE|unix.STATX_MTIME, &st); err != nil {
		return err
	}
	if f.Mode&unix.S_IFMT != unix.S_IFREG || w.Object != 0 || w.Flags&unix.O_ACCMODE == unix.O_RDONLY {
		return nil
	}
	if err := ForgetContents(fd); err != nil {
		return fmt.Errorf("drop the cached contents of %s: %w", f.Path, err)
	}
	return x.resetLength(f, w.Flags, fd, &st)
}

// ForgetContents drops what this node has cached of a file on NFS. While a file is open for writing, the
// client takes every change on the server for its own and keeps its pages, so the program would read
// what it wrote after the epoch, although another node has put the file back.
//
// Expected errors: those of posix_fadvise(2).
func ForgetContents(fd int) error {
	if !OnNFS(self(fd)) {
		return nil
	}
	return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)
}

// OnNFS reports whether the file at path is on NFS. It may be, if its file system does not answer.
func OnNFS(path string) bool {
	fs, err := filesys.Stat(path)
	return err != nil && !errors.Is(err, unix.ENOENT) || fs.Kind == filesys.NFS
}

// overwritten is image.FileState.Overwritten for a file that may be open for writing only.
func overwritten(f *image.FileState, fd int) (why job.Note, err error) {
	if f.Stamp == nil {
		return why, nil
	}
	again, err := unix.Open(self(fd), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return job.Notef(job.NoteDoubt, "whether it was overwritten since the epoch is not known: %v", err), nil
	}
	why, err = f.Overwritten(again)
	return why, errors.Join(err, unix.Close(again))
}

// resetPipe empties a pipe and refills it, through ends of our own: the program's ends may have
// the wrong direction, or be blocking. The first description of a pipe does this for all of them.
func (x *Descriptions) resetPipe(id int) error {
	want := x.Want[id-1].Pipe
	var contents []byte
	for i := range x.Want {
		p := x.Want[i].Pipe
		if p == nil || p.ID != want.ID {
			continue
		}
		if x.FD(i+1) >= 0 && i+1 < id {
			return nil
		}
		if len(p.Data) > 0 {
			contents = p.Data
		}
	}
	fd := x.FD(id)
	if err := drain(fd); err != nil {
		return err
	}
	size, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
	if err == nil && want.Size > 0 && size != want.Size {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, want.Size)
	}
	if err != nil {
		return fmt.Errorf("pipe size %d: %w", want.Size, err)
	}
	if len(contents) == 0 {
		return nil
	}
	w, err := unix.Open(self(fd), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	n, err := unix.Write(w, contents)
	if err == nil && n < len(contents) {
		err = errShort
	}
	return errors.Join(err, unix.Close(w))
}

// drain empties the pipe of which fd is an end.
func drain(fd int) error {
	r, err := unix.Open(self(fd), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	buf := make([]byte, 64<<10)
	n := 1
	for n > 0 && err == nil {
		n, err = unix.Read(r, buf)
	}
	if errors.Is(err, unix.EAGAIN) {
		err = nil
	}
	return errors.Join(err, unix.Close(r))
}

// resetEventfd sets the counter: read to zero, then add.
func resetEventfd(fd int, e *image.EventState) error {
	old, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return err
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, old|unix.O_NONBLOCK); err != nil {
		return err
	}
	buf := make([]byte, 8)
	for err == nil {
		_, err = unix.Read(fd, buf)
	}
	if errors.Is(err, unix.EAGAIN) {
		err = nil
	}
	if err == nil && e.Count > 0 {
		_, err = unix.Write(fd, binary.LittleEndian.AppendUint64(nil, e.Count))
	}
	_, ferr := unix.FcntlInt(uintptr(fd), unix.F_SETFL, old)
	return errors.Join(err, ferr)
}

// resetTimerfd arms the timer with its remaining time, and restores the unread ticks. If the
// kernel cannot set ticks, a timer that had expired expires again at once.
func (x *Descriptions) resetTimerfd(fd int, t *image.TimerState) error {
	set := func(value int64) error {
		spec := unix.ItimerSpec{Interval: unix.NsecToTimespec(t.IntervalNS), Value: unix.NsecToTimespec(value)}
		return unix.TimerfdSettime(fd, 0, &spec, nil)
	}
	value := t.ValueNS
	if t.IntervalNS != 0 { // an expired timer resumes when it is read
		value = max(1, value)
	}
	if err := set(value); err != nil || t.Ticks == 0 {
		return err
	}
	err := x.Sys.SetTicks(fd, t.Ticks)
	if errors.Is(err, unix.ENOTTY) {
		err = set(1)
	}
	return err
}

// resetNetlink puts a netlink socket back, and says so if it has missed announcements.
func (x *Descriptions) resetNetlink(fd int, n *image.NetlinkEnd) error {
	if len(n.Groups) > 0 {
		x.Note(job.Notef(job.NoteInfo, "netlink socket of protocol %d: changes that were announced to its groups %v since the checkpoint are not told", n.Protocol, n.Groups))
	}
	return message.ResetNetlink(x.Sys, fd, n)
}
