package pty

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// pair is a pseudo-terminal of which we temporarily hold both sides.
type pair struct {
	master int
	side   int          // the terminal, opened by us
	set    unix.Termios // the settings that it must end up with
	back   []func() error
}

// enter opens the terminal of master, lifting the modes that forbid that; back restores them. e says
// which modes are set; terminal is as in Describe.
func enter(sys *kernel.Sys, master, terminal int, e *image.PtyEnd) (_ *pair, err error) {
	p := &pair{master: master, side: -1}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.leave())
		}
	}()
	now, err := unix.IoctlGetTermios(master, unix.TCGETS)
	if err != nil {
		return nil, fmt.Errorf("settings of a pseudo-terminal: %w", err)
	}
	p.set = *now
	// With packet mode off, the master is not notified of what we do.
	for _, m := range []struct {
		is  bool
		req uint
	}{{e.Locked, unix.TIOCSPTLCK}, {e.Packet, unix.TIOCPKT}} {
		if !m.is {
			continue
		}
		if err := unix.IoctlSetPointerInt(master, m.req, 0); err != nil {
			return nil, fmt.Errorf("mode of a pseudo-terminal: %w", err)
		}
		p.back = append(p.back, func() error { return unix.IoctlSetPointerInt(master, m.req, 1) })
	}
	if e.Exclusive {
		if err := unix.IoctlSetInt(terminal, unix.TIOCNXCL, 0); err != nil {
			return nil, fmt.Errorf("mode of a pseudo-terminal: %w", err)
		}
		p.back = append(p.back, func() error { return unix.IoctlSetInt(terminal, unix.TIOCEXCL, 0) })
	}
	p.side, err = sys.Terminal(master, unix.O_RDWR|unix.O_NONBLOCK)
	return p, err
}

// leave closes our side and restores the modes that enter lifted.
func (p *pair) leave() error {
	var errs []error
	if p.side >= 0 {
		errs = append(errs, unix.Close(p.side))
	}
	for _, undo := range slices.Backward(p.back) {
		errs = append(errs, undo())
	}
	return errors.Join(errs...)
}

// most is how many bytes can be read from a side and safely written again: the kernel keeps 4095
// bytes, and has not yet processed those that follow.
const most = 4000

// lines reports whether the terminal hands out lines.
func (p *pair) lines() bool { return p.set.Lflag&(unix.ICANON|unix.EXTPROC) == unix.ICANON }

// take reads both queues into e, the input first, because input that is processed now may be echoed.
// The queues are empty afterwards, and output is not stopped.
func (p *pair) take(e *image.PtyEnd) error {
	n, err := p.unread()
	if err != nil || n > most || p.lines() && n > most/2 {
		return errors.Join(err, ErrBusy)
	}
	if p.lines() {
		if e.Lines, err = p.takeLines(); err != nil {
			return err
		}
		// An incomplete line can be read only in non-canonical mode.
		plain := p.set
		plain.Lflag &^= unix.ICANON
		if err := p.with(&plain); err != nil {
			return err
		}
	}
	if e.Typed, err = p.takeTyped(); err != nil {
		return err
	}
	if err := p.with(&p.set); err != nil {
		return err
	}
	if e.Output, err = drain(p.master); err != nil {
		return err
	}
	if e.Stopped, err = p.start(); err != nil {
		return err
	}
	if n = len(e.Typed) + len(slices.Concat(e.Lines...)); n > most {
		return ErrBusy
	}
	return nil
}

// unread returns how many bytes can be read. If it is 0, none are in flight either: the kernel
// checks for those when poll(2) has nothing to report.
func (p *pair) unread() (int, error) {
	if _, err := poll(p.side, unix.POLLIN); err != nil {
		return 0, err
	}
	n, err := unix.IoctlGetInt(p.side, unix.TIOCINQ)
	if err != nil {
		return 0, fmt.Errorf("input of a pseudo-terminal: %w", err)
	}
	return n, nil
}

func (p *pair) takeLines() (lines [][]byte, err error) {
	buf := make([]byte, 8<<10)
	for {
		n, err := unix.Read(p.side, buf)
		switch {
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EAGAIN):
			return lines, nil
		case err != nil:
			return lines, fmt.Errorf("read from a pseudo-terminal: %w", err)
		default:
			lines = append(lines, slices.Clone(buf[:n]))
		}
	}
}

func (p *pair) takeTyped() (data []byte, err error) {
	for {
		n, err := p.unread()
		if err != nil || n == 0 {
			return data, err
		}
		buf := make([]byte, n)
		if n, err = unix.Read(p.side, buf); errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return data, fmt.Errorf("read from a pseudo-terminal: %w", err)
		}
		data = append(data, buf[:n]...)
	}
}

// drain reads all that the master has not read.
func drain(master int) ([]byte, error) {
	var data []byte
	buf := make([]byte, 64<<10)
	for {
		ready, err := poll(master, unix.POLLIN)
		if err != nil || ready&unix.POLLIN == 0 {
			return data, err
		}
		n, err := unix.Read(master, buf)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return data, fmt.Errorf("read from a pseudo-terminal: %w", err)
		}
		data = append(data, buf[:n]...)
	}
}

// empty throws both queues away and lets output go on.
func (p *pair) empty() error {
	if err := unix.IoctlSetInt(p.side, unix.TCFLSH, unix.TCIFLUSH); err != nil {
		return fmt.Errorf("empty a pseudo-terminal: %w", err)
	}
	if _, err := drain(p.master); err != nil {
		return err
	}
	_, err := p.start()
	return err
}

// start lets output go on and returns what had stopped it. The queue is empty:
// nothing else keeps the terminal from being written to.
func (p *pair) start() (by string, err error) {
	if stopped, err := p.stopped(); err != nil || !stopped {
		return "", err
	}
	if err := unix.IoctlSetInt(p.side, unix.TCXONC, unix.TCOON); err != nil {
		return "", fmt.Errorf("start a pseudo-terminal: %w", err)
	}
	if stopped, err := p.stopped(); err != nil || !stopped {
		return image.StoppedCall, err
	}
	// Turning off the stop key also undoes its effect: termios(3), IXON.
	plain := p.set
	plain.Iflag &^= unix.IXON
	return image.StoppedKey, errors.Join(p.with(&plain), p.with(&p.set))
}

func (p *pair) stopped() (bool, error) {
	ready, err := poll(p.side, unix.POLLOUT)
	return ready&unix.POLLOUT == 0, err
}

// with applies temporary settings to the terminal.
func (p *pair) with(t *unix.Termios) error {
	if err := unix.IoctlSetTermios(p.master, unix.TCSETS, t); err != nil {
		return fmt.Errorf("set a pseudo-terminal: %w", err)
	}
	return nil
}

// give fills both queues, which are empty, and leaves the terminal with its final settings.
func (p *pair) give(e *image.PtyEnd) (err error) {
	defer func() { err = errors.Join(err, p.with(&p.set)) }()
	if len(e.Lines)+len(e.Typed) > 0 {
		if err := p.typeAgain(e); err != nil {
			return err
		}
	}
	if len(e.Output) > 0 {
		plain := p.set
		plain.Oflag &^= unix.OPOST // the output was processed already
		if err := p.with(&plain); err != nil {
			return err
		}
		if err := p.writeOutput(e.Output); err != nil {
			return fmt.Errorf("output: %w", err)
		}
	}
	switch e.Stopped {
	case image.StoppedCall:
		return unix.IoctlSetInt(p.side, unix.TCXONC, unix.TCOOFF)
	case image.StoppedKey:
		if err := errors.Join(p.with(&p.set), write(p.master, []byte{p.set.Cc[unix.VSTOP]})); err != nil {
			return err
		}
		return await(p.stopped)
	}
	return nil
}

// typeAgain puts input back unchanged: the master types it, while the terminal has all special keys
// disabled except those needed for that.
func (p *pair) typeAgain(e *image.PtyEnd) error {
	plain := unix.Termios{Cflag: p.set.Cflag, Line: p.set.Line, Lflag: p.set.Lflag & unix.EXTPROC}
	if !p.lines() {
		plain.Lflag |= p.set.Lflag & unix.ICANON
		plain.Cc[unix.VMIN] = 1
		if err := errors.Join(p.with(&plain), write(p.master, e.Typed)); err != nil {
			return fmt.Errorf("input: %w", err)
		}
		return await(func() (bool, error) {
			n, err := unix.IoctlGetInt(p.side, unix.TIOCINQ)
			return n == len(e.Typed), err
		})
	}
	k := keysFor(&p.set)
	plain.Iflag, plain.Lflag = unix.IXON, unix.ICANON|unix.IEXTEN
	plain.Cc[unix.VEOL], plain.Cc[unix.VEOL2] = k.ends[1], k.ends[2]
	plain.Cc[unix.VEOF], plain.Cc[unix.VLNEXT], plain.Cc[unix.VSTOP] = k.eof, k.next, k.stop
	// Once output is stopped, all input before the stop key has been processed.
	if err := errors.Join(p.with(&plain), write(p.master, append(k.encode(e.Lines, e.Typed), k.stop)), await(p.stopped)); err != nil {
		return fmt.Errorf("input: %w", err)
	}
	plain.Iflag = 0
	return p.with(&plain)
}

// keys are the special characters that are typed besides text.
type keys struct {
	ends            [3]byte // '\n', VEOL, VEOL2; 0: none
	eof, next, stop byte
}

func keysFor(set *unix.Termios) keys {
	k := keys{ends: [3]byte{'\n', set.Cc[unix.VEOL], set.Cc[unix.VEOL2]}}
	if set.Lflag&unix.IEXTEN == 0 {
		k.ends[2] = 0
	}
	at := byte(0)
	for _, key := range []*byte{&k.eof, &k.next, &k.stop} {
		for at++; bytes.IndexByte(k.ends[:], at) >= 0; at++ {
		}
		*key = at
	}
	return k
}

// encode returns what has to be typed for lines, and for the text that follows them.
func (k *keys) encode(lines [][]byte, rest []byte) []byte {
	var out []byte
	text := func(b []byte) {
		for _, c := range b {
			if c != 0 && (bytes.IndexByte(k.ends[:], c) >= 0 || c == k.eof || c == k.next || c == k.stop) {
				out = append(out, k.next)
			}
			out = append(out, c)
		}
	}
	for _, line := range lines {
		end := k.eof
		if n := len(line) - 1; n >= 0 && line[n] != 0 && bytes.IndexByte(k.ends[:], line[n]) >= 0 {
			line, end = line[:n], line[n]
		}
		text(line)
		out = append(out, end)
	}
	text(rest)
	return out
}

// waitLimit bounds the wait for the kernel to pass on what was written.
const waitLimit = 2 * time.Second

// await waits until the kernel has passed something on.
func await(done func() (bool, error)) error {
	for end := time.Now().Add(waitLimit); ; time.Sleep(20 * time.Microsecond) {
		if ok, err := done(); err != nil || ok {
			return err
		}
		if time.Now().After(end) {
			return errors.New("a pseudo-terminal does not take what it had")
		}
	}
}

// write writes all of data to one end. It never waits for room that the other end
// would have to make.
func write(fd int, data []byte) error {
	const room = 256 // a side that has any room has at least this much
	for len(data) > 0 {
		err := await(func() (bool, error) {
			ready, err := poll(fd, unix.POLLOUT)
			return ready&unix.POLLOUT != 0, err
		})
		if err != nil {
			return err
		}
		n, err := unix.Write(fd, data[:min(room, len(data))])
		if errors.Is(err, unix.EINTR) || errors.Is(err, unix.EAGAIN) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%d bytes could not be written again: %w", len(data), err)
		}
		data = data[n:]
	}
	return nil
}
