package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Controlling returns our descriptor through which a session acquires a terminal, or -1 if we have
// none. The master will do when no process has the terminal itself open.
func (x *Descriptions) Controlling(terminal uint64) int {
	return x.FD(cmp.Or(x.restorer().PtyEnd(terminal, false), x.restorer().PtyEnd(terminal, true)))
}

// OpenControl makes f, whose controlling terminal is terminal, open /dev/tty on behalf of the
// processes that had opened their terminal by that name.
//
// Expected errors: those of open(2).
func (x *Descriptions) OpenControl(ctx context.Context, f *ptrace.Frozen, terminal uint64) error {
	for i := range x.Want {
		id, d := i+1, &x.Want[i]
		if !x.held.StandIn[id] || d.Pty.ID != terminal {
			continue
		}
		err := withControl(ctx, f, d.OpenFlags(), func(theirs int) error {
			fd, err := ptrace.Dup(x.Sys, f.PID, f, theirs)
			if err != nil {
				return err
			}
			old := x.file(id)
			x.Keep(id, fd)
			delete(x.held.StandIn, id)
			return errors.Join(old.Close(), x.Reset(id))
		})
		if err != nil {
			return fmt.Errorf("/dev/tty: %w", err)
		}
	}
	return nil
}

// withControl has f open its controlling terminal, and close it after fn.
func withControl(ctx context.Context, f *ptrace.Frozen, flags int, fn func(theirs int) error) error {
	b := f.Batch(f.Leader())
	cwd := unix.AT_FDCWD
	open := b.Call(unix.SYS_OPENAT, uint64(cwd), b.String("/dev/tty"), uint64(flags|unix.O_NOCTTY|unix.O_CLOEXEC), 0) //nolint:gosec // as the kernel takes it
	if err := b.Run(ctx); err != nil {
		return err
	}
	err := fn(int(open.Ret))
	return errors.Join(err, f.Inject(ctx, unix.SYS_CLOSE, uint64(open.Ret))) //nolint:gosec // a descriptor
}

// Control makes the terminal behind our descriptor fd the controlling terminal of the session that
// f leads, which must have none. Processes created afterwards inherit it.
// Source: ioctl_tty(2), TIOCSCTTY.
func Control(ctx context.Context, f *ptrace.Frozen, fd int) error {
	return f.InjectWith(ctx, fd, func(b *ptrace.Batch, theirs uint64) *ptrace.Call {
		return b.Call(unix.SYS_IOCTL, theirs, unix.TIOCSCTTY, 0)
	})
}

// LeaveControl makes f give up its controlling terminal; if f leads its session, the whole session
// loses it.
func LeaveControl(ctx context.Context, f *ptrace.Frozen) error {
	return withControl(ctx, f, unix.O_RDWR, func(theirs int) error {
		return f.Inject(ctx, unix.SYS_IOCTL, uint64(theirs), unix.TIOCNOTTY, 0) //nolint:gosec // a descriptor
	})
}

// SetForeground makes group the foreground process group of the terminal of f's session. Group 0
// stands for an empty group, as between the end of a job and the moment the shell notices it. A
// helper process creates that group; it gets the pid in helper, or any pid if none is given.
func SetForeground(ctx context.Context, f *ptrace.Frozen, group int, helper ...int) error {
	if group != 0 {
		return setForeground(ctx, f, group)
	}
	h, err := f.CloneProcess(ctx, ptrace.CloneArgs{SetTID: helper})
	if err != nil {
		return err
	}
	st, err := procfs.ReadStatus(h.PID)
	if err != nil {
		return errors.Join(err, h.Kill())
	}
	if err = h.Inject(ctx, unix.SYS_SETPGID, 0, 0); err == nil {
		err = setForeground(ctx, f, st.Inner())
	}
	return errors.Join(err, h.Kill(), f.Reap(ctx, st.Inner()))
}

func setForeground(ctx context.Context, f *ptrace.Frozen, group int) error {
	return withControl(ctx, f, unix.O_RDWR, func(theirs int) error {
		b := f.Batch(f.Leader())
		b.Call(unix.SYS_IOCTL, uint64(theirs), unix.TIOCSPGRP, b.Words(uint64(group))) //nolint:gosec // a descriptor, and a pid
		return b.Run(ctx)
	})
}

// ClosesOnExec reports whether f's descriptor fd of a terminal is closed when f executes another
// program. A terminal that was opened through its master with O_CLOEXEC keeps that flag
// permanently, and /proc shows it for all its descriptors.
func ClosesOnExec(ctx context.Context, f *ptrace.Frozen, fd int) (bool, error) {
	b := f.Batch(f.Leader())
	flags := b.Call(unix.SYS_FCNTL, uint64(fd), unix.F_GETFD) //nolint:gosec // a descriptor
	err := b.Run(ctx)
	return flags.Ret&unix.FD_CLOEXEC != 0, err
}
