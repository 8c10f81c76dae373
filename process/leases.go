package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// takeLeases makes process p retake the leases that it has lost. A lease signals every change
// of its file, but only while it is held, so a change since the epoch yields a note. It runs
// before Restore, as taking a lease sets the receiver of its signal. Source: fcntl(2), F_SETLEASE.
//
// Expected errors: EAGAIN (somebody has the file open); those of proc.Batch.Run.
func (x *Descriptions) takeLeases(ctx context.Context, f *proc.Frozen, p *image.Process) error {
	for _, l := range p.Leases {
		err := takeLease(ctx, f, &l)
		var now os.FileInfo
		if err == nil {
			now, err = os.Stat(fmt.Sprintf("/proc/%d/fd/%d", f.PID, l.FD))
		}
		if err != nil {
			return fmt.Errorf("lease of %s: %w", l.Path, err)
		}
		if now.Size() != l.Size || now.ModTime().UnixNano() != l.MtimeNS {
			x.Note(job.Notef(job.NoteFile, "%s changed since the epoch, and the program, which has a lease on it, is not told", l.Path))
		}
	}
	return nil
}

// takeLease takes one lease. One that was being broken is broken again, without a signal, as the
// program has had that; its time to yield begins anew, because the kernel does not tell how much was left.
func takeLease(ctx context.Context, f *proc.Frozen, l *image.Lease) error {
	fd, kind := uint64(l.FD), int64(unix.F_RDLCK) //nolint:gosec // a descriptor
	if l.Write {
		kind = unix.F_WRLCK
	}
	b := f.Batch(f.Leader())
	has := b.Call(unix.SYS_FCNTL, fd, unix.F_GETLEASE)
	if err := b.Run(ctx); err != nil || l.Plain() && has.Ret == kind {
		return err
	}
	b.Call(unix.SYS_FCNTL, fd, unix.F_SETLEASE, uint64(kind))
	if l.Yields == "" {
		return b.Run(ctx)
	}
	b.Call(unix.SYS_FCNTL, fd, unix.F_SETOWN, 0)
	if err := b.Run(ctx); err != nil {
		return err
	}
	mode := unix.O_RDONLY
	if l.Yields == image.ToWriter {
		mode = unix.O_WRONLY
	}
	ours, err := unix.Open(fmt.Sprintf("/proc/%d/fd/%d", f.PID, l.FD), mode|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	switch {
	case err == nil:
		return errors.Join(errUnsettled, unix.Close(ours))
	case errors.Is(err, unix.EWOULDBLOCK):
		return nil
	}
	return fmt.Errorf("break it again: %w", err)
}

// EndLeases makes a frozen process give up all its leases. Most have none, and make no call.
//
// Expected errors: those of reading /proc, and of proc.Batch.Run.
func EndLeases(ctx context.Context, f *proc.Frozen) error {
	fds, err := proc.FDs(f.PID)
	if err != nil {
		return err
	}
	var leased []int
	for _, fd := range fds {
		info, err := proc.ReadFDInfo(f.PID, fd)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(info.Locks, func(line string) bool { return strings.Contains(line, " LEASE ") }) {
			leased = append(leased, fd)
		}
	}
	if len(leased) == 0 {
		return nil
	}
	b := f.Batch(f.Leader())
	for _, fd := range leased {
		b.Call(unix.SYS_FCNTL, uint64(fd), unix.F_SETLEASE, unix.F_UNLCK) //nolint:gosec // fails for the second descriptor of a description
	}
	return b.RunAll(ctx)
}
