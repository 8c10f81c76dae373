package process

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// takeLeases makes process p retake the leases that it has lost. A lease signals every change
// of its file, but only while it is held, so a change since the epoch yields a note. It runs
// before Restore, as taking a lease sets the receiver of its signal. Source: fcntl(2), F_SETLEASE.
// A restart fails while somebody has the file open, and can be tried again. A rollback has overwritten
// the process by now, so it goes on without the lease: see TellBroken.
//
// Expected errors: EAGAIN (somebody has the file open); those of ptrace.Batch.Run.
func (x *Descriptions) takeLeases(ctx context.Context, f *ptrace.Frozen, p *image.Process) error {
	for _, l := range p.Leases {
		err := takeLease(ctx, f, &l)
		var now os.FileInfo
		if err == nil || x.NowIs != nil && errors.Is(err, unix.EAGAIN) {
			now, err = os.Stat(procfs.FDPath(f.PID, l.FD))
		}
		if err != nil {
			return fmt.Errorf("lease of %s: %w", l.Path, err)
		}
		if now.Size() != l.Size || now.ModTime().UnixNano() != l.MtimeNS {
			x.Note(job.Notef(job.NoteState, "%s changed since the epoch, and the program, which has a lease on it, is not told", l.Path))
		}
	}
	return nil
}

// takeLease takes one lease. One that was being broken is broken again, without a signal, as the
// program has had that; its time to yield begins anew, because the kernel does not tell how much was left.
func takeLease(ctx context.Context, f *ptrace.Frozen, l *image.Lease) error {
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
	ours, err := unix.Open(procfs.FDPath(f.PID, l.FD), mode|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	switch {
	case err == nil:
		return errors.Join(errUnsettled, unix.Close(ours))
	case errors.Is(err, unix.EWOULDBLOCK):
		return nil
	}
	return fmt.Errorf("break it again: %w", err)
}

// TellBroken sends the signal of every lease that others broke, or kept from being taken, during a
// rollback. The program then sees what it would after standing still for lease-break-time. Call it after
// Restore, which removes all signals that the epoch did not have.
//
// Expected errors: those of ptrace.Batch.Run.
func (x *Descriptions) TellBroken(ctx context.Context) error {
	for _, t := range x.tables {
		for _, l := range t.want.Leases {
			if err := x.tellBroken(ctx, t, &l); err != nil {
				return fmt.Errorf("process %d: lease of %s: %w", t.want.PID, l.Path, err)
			}
		}
	}
	return nil
}

func (x *Descriptions) tellBroken(ctx context.Context, t *table, l *image.Lease) error {
	want := int64(unix.F_RDLCK) // F_GETLEASE answers what a lease that is being broken has to become
	switch {
	case l.Yields == image.ToWriter: // the program was told before the epoch
		return nil
	case l.Write && l.Yields == "":
		want = unix.F_WRLCK
	}
	b := t.f.Batch(t.f.Leader())
	has := b.Call(unix.SYS_FCNTL, uint64(l.FD), unix.F_GETLEASE) //nolint:gosec // a descriptor
	if err := b.Run(ctx); err != nil || has.Ret == want {
		return err
	}
	i := slices.IndexFunc(t.want.Owners, func(o image.FileOwner) bool { return o.FD == l.FD && o.Type == ownerProcess && o.ID == t.want.PID })
	if i < 0 {
		x.Note(job.Notef(job.NoteState, "somebody broke the lease of %s during the rollback, and the program may not be told: its signal is not for the process itself", l.Path))
		return nil
	}
	x.Note(job.Notef(job.NoteState, "somebody broke the lease of %s during the rollback; the program gets its signal, but may have no time to yield", l.Path))
	info := breakSignal(t.want.Owners[i])
	pending, err := t.f.Pending(t.f.Leader(), true)
	if err != nil || slices.ContainsFunc(pending, func(p []byte) bool { return bytes.Equal(p, info) }) { // broken after Restore
		return err
	}
	queue := queuePending(&image.Process{}, &image.Process{PID: t.want.PID, Pending: [][]byte{info}})
	_, err = apply(ctx, t.f, map[int]*ptrace.Thread{0: t.f.Leader()}, queue)
	return err
}

// breakSignal returns the siginfo_t that the owner of a broken lease gets. Source:
// fcntl(2), F_SETSIG; send_sigio_to_task in fs/fcntl.c.
func breakSignal(o image.FileOwner) []byte {
	const siKernel, pollMsg, band = 0x80, 3, 0x441 // band: POLLIN, POLLRDNORM, POLLMSG
	info := make([]byte, 128)
	put := func(at, v int) { binary.LittleEndian.PutUint32(info[at:], uint32(v)) } //nolint:gosec // small numbers
	if o.Signal == 0 {
		put(0, int(unix.SIGIO))
		put(8, siKernel)
		return info
	}
	put(0, o.Signal)
	put(8, pollMsg)
	put(16, band)
	put(24, o.FD)
	return info
}

// EndLeases makes a frozen process give up all its leases. Most have none, and make no call.
//
// Expected errors: those of reading /proc, and of ptrace.Batch.Run.
func EndLeases(ctx context.Context, f *ptrace.Frozen) error {
	fds, err := procfs.FDs(f.PID)
	if err != nil {
		return err
	}
	dir, err := procfs.OpenDescriptors(f.PID)
	if err != nil {
		return err
	}
	defer dir.Close()
	var leased []int
	for _, fd := range fds {
		info, err := dir.Info(fd)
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
