package pty

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// ErrBusy says that data is in flight that cannot be captured right now.
var ErrBusy = errors.New("what was typed or written there was not read yet")

// Identify returns the file of the terminal that belongs to master.
func Identify(sys *kernel.Sys, master int) (st unix.Stat_t, err error) {
	fd, err := sys.Terminal(master, unix.O_PATH)
	if err != nil {
		return st, err
	}
	return st, errors.Join(unix.Fstat(fd, &st), unix.Close(fd))
}

// Session returns the session that the terminal of master controls, and the process
// group in its foreground, as we see them; 0 for none. Source: ioctl_tty(2), TIOCGSID.
func Session(master int) (session, group int, err error) {
	session, err = unix.IoctlGetInt(master, unix.TIOCGSID)
	if errors.Is(err, unix.ENOTTY) {
		return 0, 0, nil
	}
	if err == nil {
		group, err = unix.IoctlGetInt(master, unix.TIOCGPGRP)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("session of a pseudo-terminal: %w", err)
	}
	return session, group, nil
}

// HungUp reports whether the master of terminal was closed.
func HungUp(terminal int) bool {
	_, err := unix.IoctlGetTermios(terminal, unix.TCGETS)
	return errors.Is(err, unix.EIO)
}

// mostNumbers bounds how many pseudo-terminal numbers Make occupies temporarily.
const mostNumbers = 512

// Make opens a master through open. The pseudo-terminal gets the given number if it is free. If it
// is taken, or far above the lowest free number, the pseudo-terminal gets the lowest.
//
// Expected errors: those of open.
func Make(number int, open func() (int, error)) (master int, err error) {
	master, err = open()
	if err != nil {
		return -1, err
	}
	// The kernel assigns the lowest free number, so occupy the lower ones meanwhile.
	taken := []int{master}
	defer func() {
		for _, fd := range taken {
			if fd != master {
				err = errors.Join(err, unix.Close(fd))
			}
		}
	}()
	for last := master; ; {
		n, err := unix.IoctlGetInt(last, unix.TIOCGPTN)
		if err != nil {
			return master, fmt.Errorf("number of a pseudo-terminal: %w", err)
		}
		if n == number {
			master = last
		}
		if n >= number || len(taken) == mostNumbers {
			return master, nil
		}
		if last, err = open(); err != nil {
			return master, nil //nolint:nilerr // there are no more: the first will do
		}
		taken = append(taken, last)
	}
}

// Describe completes e, the master's end, and returns the settings of the terminal.
// terminal is a descriptor of the other end, -1 when no process has one.
//
// Expected errors: ErrBusy.
func Describe(sys *kernel.Sys, master, terminal int, e *image.PtyEnd) (_ *image.Terminal, err error) {
	t, err := settings(master)
	if err != nil {
		return nil, err
	}
	var locked, packet, exclusive int
	for _, q := range []struct {
		fd  int
		of  uint
		got *int
	}{
		{master, unix.TIOCGPTN, &e.Number},
		{master, unix.TIOCGPTLCK, &locked},
		{master, unix.TIOCGPKT, &packet},
		{terminal, unix.TIOCGEXCL, &exclusive},
	} {
		if q.fd < 0 {
			continue
		}
		if *q.got, err = unix.IoctlGetInt(q.fd, q.of); err != nil {
			return nil, fmt.Errorf("mode of a pseudo-terminal: %w", err)
		}
	}
	ready, err := poll(master, unix.POLLIN|unix.POLLPRI)
	if err != nil {
		return nil, err
	}
	e.Locked, e.Packet, e.Exclusive, e.Ended = locked != 0, packet != 0, exclusive != 0, ready&unix.POLLHUP != 0
	if terminal < 0 && ready&unix.POLLIN == 0 {
		return t, nil
	}
	// A status of packet mode cannot be queued again once it is read; and a terminal that was never
	// opened would look closed after we had opened it.
	if ready&unix.POLLPRI != 0 || terminal < 0 && !e.Ended {
		return nil, ErrBusy
	}
	p, err := enter(sys, master, terminal, e)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.leave()) }()
	err = p.take(e)
	if back := p.give(e); back != nil { // worse than any error of take
		return nil, back
	}
	return t, err
}

// Restore gives a pseudo-terminal the state of an old one. terminal is as in Describe.
func Restore(sys *kernel.Sys, master, terminal int, e *image.PtyEnd, t *image.Terminal) (err error) {
	now := image.PtyEnd{Locked: true, Packet: true}
	if terminal >= 0 {
		exclusive, err := unix.IoctlGetInt(terminal, unix.TIOCGEXCL)
		if err != nil {
			return fmt.Errorf("mode of a pseudo-terminal: %w", err)
		}
		now.Exclusive = exclusive != 0
	}
	if terminal >= 0 || e.Ended || len(e.Output) > 0 { // to have been closed it must have been open
		p, err := enter(sys, master, terminal, &now)
		if err != nil {
			return err
		}
		p.back = nil
		if err = p.empty(); err == nil && t != nil {
			p.set, err = termios(t), set(master, t)
		}
		if err == nil {
			err = p.give(e)
		}
		if err = errors.Join(err, p.leave()); err != nil {
			return err
		}
	} else if t != nil {
		if err := set(master, t); err != nil {
			return err
		}
	}
	return errors.Join(own(sys, master, e), modes(master, terminal, e))
}

// own gives the file of the terminal its owner and permissions, as far as we may.
func own(sys *kernel.Sys, master int, e *image.PtyEnd) error {
	if e.Mode == 0 {
		return nil
	}
	fd, err := sys.Terminal(master, unix.O_PATH)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // only found
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	path := fmt.Sprintf("/proc/self/fd/%d", fd)
	if err == nil && (st.Uid != e.UID || st.Gid != e.GID) {
		err = unix.Chown(path, int(e.UID), int(e.GID))
	}
	if (err == nil || errors.Is(err, unix.EPERM)) && st.Mode&0o7777 != e.Mode {
		err = unix.Chmod(path, e.Mode)
	}
	if err != nil && !errors.Is(err, unix.EPERM) {
		return fmt.Errorf("owner and permissions of a pseudo-terminal: %w", err)
	}
	return nil
}

// modes sets the modes that restrict or change the use of a pseudo-terminal.
func modes(master, terminal int, e *image.PtyEnd) error {
	packet, lock, exclusive := 0, 0, uint(unix.TIOCNXCL)
	if e.Packet {
		packet = 1
	}
	if e.Locked {
		lock = 1
	}
	if e.Exclusive {
		exclusive = unix.TIOCEXCL
	}
	err := errors.Join(unix.IoctlSetPointerInt(master, unix.TIOCPKT, packet), unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, lock))
	if terminal >= 0 {
		err = errors.Join(err, unix.IoctlSetInt(terminal, exclusive, 0))
	}
	if err != nil {
		return fmt.Errorf("mode of a pseudo-terminal: %w", err)
	}
	return nil
}

// Permit allows the terminal of master to be opened, even if it is exclusive. terminal is as in
// Describe.
func Permit(master, terminal int) error {
	if terminal >= 0 {
		if err := unix.IoctlSetInt(terminal, unix.TIOCNXCL, 0); err != nil {
			return fmt.Errorf("mode of a pseudo-terminal: %w", err)
		}
	}
	return Unlock(master)
}

// Unlock allows the terminal of master to be opened.
func Unlock(master int) error {
	if err := unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0); err != nil {
		return fmt.Errorf("unlock a pseudo-terminal: %w", err)
	}
	return nil
}

func settings(fd int) (*image.Terminal, error) {
	t, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return nil, fmt.Errorf("settings of a pseudo-terminal: %w", err)
	}
	size, err := unix.IoctlGetWinsize(fd, unix.TIOCGWINSZ)
	if err != nil {
		return nil, fmt.Errorf("size of a pseudo-terminal: %w", err)
	}
	return &image.Terminal{
		Iflag: t.Iflag, Oflag: t.Oflag, Cflag: t.Cflag, Lflag: t.Lflag, Line: t.Line, Cc: slices.Clone(t.Cc[:]), Rows: size.Row, Cols: size.Col,
	}, nil
}

func termios(want *image.Terminal) unix.Termios {
	t := unix.Termios{Iflag: want.Iflag, Oflag: want.Oflag, Cflag: want.Cflag, Lflag: want.Lflag, Line: want.Line}
	copy(t.Cc[:], want.Cc)
	return t
}

func set(fd int, want *image.Terminal) error {
	t := termios(want)
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, &t); err != nil {
		return fmt.Errorf("set a pseudo-terminal: %w", err)
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: want.Rows, Col: want.Cols}); err != nil {
		return fmt.Errorf("size of a pseudo-terminal: %w", err)
	}
	return nil
}

// poll returns the current events of fd without waiting.
func poll(fd int, events int16) (int16, error) {
	return kernel.New(nil).Poll(fd, events, 0)
}
