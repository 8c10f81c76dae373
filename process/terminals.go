package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/stream/pty"
	"github.com/lampause/lampause/job"
)

// makePty makes an end of a pseudo-terminal and all its other missing ends. If the master
// survives, the terminal is reopened through it.
func (x *Descriptions) makePty(id int) error {
	p := x.Want[id-1].Pty
	if p.HungUp {
		fd, err := x.makeHungUp(id)
		return x.keep(id, fd, err)
	}
	master := x.ptyEnd(p.ID, true)
	if master == 0 {
		return fmt.Errorf("%w: a pseudo-terminal without its master", image.ErrCorrupt)
	}
	m := &x.Want[master-1]
	if x.FD(master) < 0 {
		fd, err := pty.Make(m.Pty.Number, func() (int, error) { return x.open(master, m.OpenFlags()) })
		if err := x.keep(master, fd, err); err != nil {
			return err
		}
		if n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN); err == nil && n != m.Pty.Number && m.Pty.Mode != 0 {
			x.Note(job.Notef(job.NoteInfo, "pseudo-terminal /dev/pts/%d is /dev/pts/%d now", m.Pty.Number, n))
		}
	}
	if err := pty.Permit(x.FD(master), x.Terminal(p.ID)); err != nil { // Reset forbids it again
		return err
	}
	for i := range x.Want {
		d := &x.Want[i]
		if d.Pty == nil || d.Pty.ID != p.ID || d.Pty.Master || d.Pty.HungUp || x.FD(i+1) >= 0 {
			continue
		}
		end, err := x.Sys.Terminal(x.FD(master), d.OpenFlags())
		if err := x.keep(i+1, end, err); err != nil {
			return err
		}
		if d.Pty.Control {
			if x.standIn == nil {
				x.standIn = map[int]bool{}
			}
			x.standIn[i+1] = true
		}
	}
	return nil
}

// makeHungUp opens a terminal whose master is then closed.
func (x *Descriptions) makeHungUp(id int) (fd int, err error) {
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, unix.Close(master)) }()
	if err := pty.Unlock(master); err != nil {
		return -1, err
	}
	return x.Sys.Terminal(master, x.Want[id-1].OpenFlags())
}

// ptyEnd returns the master of a pseudo-terminal, or an end that we have of the
// terminal itself; 0: there is none.
func (x *Descriptions) ptyEnd(terminal uint64, master bool) int {
	for i := range x.Want {
		if p := x.Want[i].Pty; p != nil && p.ID == terminal && !p.HungUp && p.Master == master && (master || x.FD(i+1) >= 0) {
			return i + 1
		}
	}
	return 0
}

// Terminal returns our descriptor of a terminal, or -1 if we have none.
func (x *Descriptions) Terminal(terminal uint64) int { return x.FD(x.ptyEnd(terminal, false)) }

// Controlling returns our descriptor through which a session acquires a terminal, or -1 if we have
// none. The master will do when no process has the terminal itself open.
func (x *Descriptions) Controlling(terminal uint64) int {
	return x.FD(cmp.Or(x.ptyEnd(terminal, false), x.ptyEnd(terminal, true)))
}

// resetPty puts a pseudo-terminal back. Its master does so for both ends.
func (x *Descriptions) resetPty(w *image.Description, fd int) error {
	if !w.Pty.Master {
		return nil
	}
	return pty.Restore(x.Sys, fd, x.Terminal(w.Pty.ID), w.Pty, w.Terminal)
}

// OpenControl makes f, whose controlling terminal is terminal, open /dev/tty on behalf of the
// processes that had opened their terminal by that name.
//
// Expected errors: those of open(2).
func (x *Descriptions) OpenControl(ctx context.Context, f *proc.Frozen, terminal uint64) error {
	for i := range x.Want {
		id, d := i+1, &x.Want[i]
		if !x.standIn[id] || d.Pty.ID != terminal {
			continue
		}
		err := withControl(ctx, f, d.OpenFlags(), func(theirs int) error {
			pidfd, err := x.Sys.PidfdOpen(f.PID)
			if err != nil {
				return err
			}
			fd, err := x.Sys.PidfdGetfd(pidfd, f.PID, theirs)
			if err = errors.Join(err, unix.Close(pidfd)); err != nil {
				return err
			}
			old := x.FD(id)
			x.Keep(id, fd)
			delete(x.standIn, id)
			return errors.Join(unix.Close(old), x.Reset(id))
		})
		if err != nil {
			return fmt.Errorf("/dev/tty: %w", err)
		}
	}
	return nil
}

// withControl has f open its controlling terminal, and close it after fn.
func withControl(ctx context.Context, f *proc.Frozen, flags int, fn func(theirs int) error) error {
	b := f.Batch(f.Leader())
	cwd := unix.AT_FDCWD
	open := b.Call(unix.SYS_OPENAT, uint64(cwd), b.String("/dev/tty"), uint64(flags|unix.O_NOCTTY|unix.O_CLOEXEC), 0) //nolint:gosec // as the kernel takes it
	if err := b.Run(ctx); err != nil {
		return err
	}
	err := fn(int(open.Ret))
	b = f.Batch(f.Leader())
	b.Call(unix.SYS_CLOSE, uint64(open.Ret)) //nolint:gosec // a descriptor
	return errors.Join(err, b.Run(ctx))
}

// Control makes the terminal behind our descriptor fd the controlling terminal of the session that
// f leads, which must have none. Processes created afterwards inherit it.
// Source: ioctl_tty(2), TIOCSCTTY.
func Control(ctx context.Context, f *proc.Frozen, fd int) error {
	theirs, err := f.Receive(ctx, []int{fd})
	if err != nil {
		return err
	}
	b := f.Batch(f.Leader())
	set := b.Call(unix.SYS_IOCTL, uint64(theirs[0]), unix.TIOCSCTTY, 0) //nolint:gosec // a descriptor
	b.Call(unix.SYS_CLOSE, uint64(theirs[0]))                           //nolint:gosec // likewise
	return errors.Join(b.RunAll(ctx), set.Err())
}

// LeaveControl makes f give up its controlling terminal; if f leads its session, the whole session
// loses it.
func LeaveControl(ctx context.Context, f *proc.Frozen) error {
	return withControl(ctx, f, unix.O_RDWR, func(theirs int) error {
		b := f.Batch(f.Leader())
		b.Call(unix.SYS_IOCTL, uint64(theirs), unix.TIOCNOTTY, 0) //nolint:gosec // a descriptor
		return b.Run(ctx)
	})
}

// SetForeground makes group the foreground process group of the terminal of f's session. Group 0
// stands for an empty group, as between the end of a job and the moment the shell notices it. A
// helper process creates that group; it gets the pid in helper, or any pid if none is given.
func SetForeground(ctx context.Context, f *proc.Frozen, group int, helper ...int) error {
	if group != 0 {
		return setForeground(ctx, f, group)
	}
	h, err := f.CloneProcess(ctx, proc.CloneArgs{SetTID: helper})
	if err != nil {
		return err
	}
	st, err := proc.ReadStatus(h.PID)
	if err != nil {
		return errors.Join(err, h.Kill())
	}
	b := h.Batch(h.Leader())
	b.Call(unix.SYS_SETPGID, 0, 0)
	if err = b.Run(ctx); err == nil {
		err = setForeground(ctx, f, st.Inner())
	}
	return errors.Join(err, h.Kill(), f.Reap(ctx, st.Inner()))
}

func setForeground(ctx context.Context, f *proc.Frozen, group int) error {
	return withControl(ctx, f, unix.O_RDWR, func(theirs int) error {
		b := f.Batch(f.Leader())
		b.Call(unix.SYS_IOCTL, uint64(theirs), unix.TIOCSPGRP, b.Words(uint64(group))) //nolint:gosec // a descriptor, and a pid
		return b.Run(ctx)
	})
}

// ClosesOnExec reports whether f's descriptor fd of a terminal is closed when f executes another
// program. A terminal that was opened through its master with O_CLOEXEC keeps that flag
// permanently, and /proc shows it for all its descriptors.
func ClosesOnExec(ctx context.Context, f *proc.Frozen, fd int) (bool, error) {
	b := f.Batch(f.Leader())
	flags := b.Call(unix.SYS_FCNTL, uint64(fd), unix.F_GETFD) //nolint:gosec // a descriptor
	err := b.Run(ctx)
	return flags.Ret&unix.FD_CLOEXEC != 0, err
}
