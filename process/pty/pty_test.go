package pty

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// lab is a pseudo-terminal of the test's own.
type lab struct {
	t                *testing.T
	master, terminal int
}

func newLab(t *testing.T) *lab {
	t.Helper()
	open := func() (int, error) {
		return unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	}
	master, err := Make(0, open)
	if errors.Is(err, fs.ErrNotExist) {
		t.Skipf("no pseudo-terminals here: %v", err)
	}
	l := &lab{t: t, master: master}
	l.need(err, Unlock(master))
	l.terminal, err = kernel.New(nil).Terminal(master, unix.O_RDWR|unix.O_NONBLOCK)
	l.need(err)
	t.Cleanup(func() { _, _ = unix.Close(l.terminal), unix.Close(l.master) })
	return l
}

func (l *lab) need(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

// change sets the terminal.
func (l *lab) change(fn func(t *unix.Termios)) {
	l.t.Helper()
	now, err := unix.IoctlGetTermios(l.master, unix.TCGETS)
	l.need(err)
	fn(now)
	l.need(unix.IoctlSetTermios(l.master, unix.TCSETS, now))
}

// types writes to the master.
func (l *lab) types(text string) {
	l.t.Helper()
	l.need(write(l.master, []byte(text)))
}

// says returns what both ends read, and changes all for that: the output, each line
// of the input, and the rest of it.
func (l *lab) says() string {
	l.t.Helper()
	out, err := drain(l.master)
	l.need(err)
	p := &pair{master: l.master, side: l.terminal}
	set, err := unix.IoctlGetTermios(l.master, unix.TCGETS)
	l.need(err)
	var in [][]byte
	if set.Lflag&unix.ICANON != 0 {
		in, err = p.takeLines()
		l.need(err)
		l.change(func(t *unix.Termios) { t.Lflag &^= unix.ICANON })
	}
	rest, err := p.takeTyped()
	l.need(err)
	return fmt.Sprintf("out %q in %q rest %q", out, in, rest)
}

// TestQueues: what is in both queues stays there when it is looked at, and is in
// those of another pseudo-terminal that is given the state.
func TestQueues(t *testing.T) {
	long := strings.Repeat("0123456789", 150)
	for name, c := range map[string]struct {
		prepare func(l *lab)
		want    string
	}{
		"nothing": {func(*lab) {}, `out "" in [] rest ""`},
		"lines": {
			func(l *lab) { l.types("one\ntwo\x04\x04three\nfo") },
			`out "one\r\ntwothree\r\nfo" in ["one\n" "two" "" "three\n"] rest "fo"`,
		},
		"keys as text": {
			func(l *lab) { l.types("a\x16\x03\x16\nb\x16\x04\nc\x16\x13") },
			`out "a^\b^C^\b^Jb^\b^D\r\nc^\b^S" in ["a\x03\nb\x04\n"] rest "c\x13"`,
		},
		"other ends of lines": {
			func(l *lab) {
				l.change(func(t *unix.Termios) { t.Cc[unix.VEOL], t.Cc[unix.VEOL2] = ';', 1 })
				l.types("a;b\x01c\nd")
			},
			`out "a;b^Ac\r\nd" in ["a;" "b\x01" "c\n"] rest "d"`,
		},
		"no lines": {
			func(l *lab) {
				l.change(func(t *unix.Termios) { t.Lflag &^= unix.ICANON; t.Cc[unix.VMIN] = 5 })
				l.types("a\rb\x04")
			},
			`out "a\r\nb^D" in [] rest "a\nb\x04"`,
		},
		"long": {
			func(l *lab) {
				l.change(func(t *unix.Termios) { t.Lflag &^= unix.ECHO })
				l.types(long + "\n" + long)
				l.need(write(l.terminal, []byte("\t1\n"+long)))
			},
			fmt.Sprintf(`out "\t1\r\n%s" in ["%s\n"] rest "%s"`, long, long, long),
		},
	} {
		t.Run(name, func(t *testing.T) {
			sys, e := kernel.New(nil), &image.PtyEnd{}
			l, other := newLab(t), newLab(t)
			c.prepare(l)
			set, err := Describe(sys, l.master, l.terminal, e)
			l.need(err)
			other.types("something\nelse")
			l.need(Restore(sys, other.master, other.terminal, e, set))
			now, err := settings(other.master)
			l.need(err)
			if fmt.Sprint(now) != fmt.Sprint(set) {
				t.Errorf("set as %+v, want %+v", now, set)
			}
			if got := l.says(); got != c.want {
				t.Errorf("after a look: %s, want %s", got, c.want)
			}
			if got := other.says(); got != c.want {
				t.Errorf("another one: %s, want %s", got, c.want)
			}
		})
	}
}

// TestFull: a terminal that was written to until it took no more is looked at, and
// its output is whole.
func TestFull(t *testing.T) {
	sys, l := kernel.New(nil), newLab(t)
	var want []byte
	for line := []byte("some line\n"); ; {
		n, err := unix.Write(l.terminal, line)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		l.need(err)
		want = append(want, line[:n]...)
	}
	_, err := Describe(sys, l.master, l.terminal, &image.PtyEnd{})
	l.need(err)
	got, err := drain(l.master)
	l.need(err)
	if want = bytes.ReplaceAll(want, []byte("\n"), []byte("\r\n")); !bytes.Equal(got, want) {
		t.Errorf("%d bytes, want %d", len(got), len(want))
	}
}

// TestTooMuch: more input than can be put back is left where it is.
func TestTooMuch(t *testing.T) {
	sys, l := kernel.New(nil), newLab(t)
	l.change(func(t *unix.Termios) { t.Lflag &^= unix.ECHO })
	want := strings.Repeat("some line\n", 300)
	l.types(want)
	l.need(await(func() (bool, error) {
		n, err := unix.IoctlGetInt(l.terminal, unix.TIOCINQ)
		return n == len(want), err
	}))
	if _, err := Describe(sys, l.master, l.terminal, &image.PtyEnd{}); !errors.Is(err, ErrBusy) {
		t.Error(err)
	}
	lines, err := (&pair{side: l.terminal}).takeLines()
	l.need(err)
	if got := string(bytes.Join(lines, nil)); got != want {
		t.Errorf("%d bytes, want %d", len(got), len(want))
	}
}

// TestStopped: output that was stopped stays so, and goes on by what was to start it.
func TestStopped(t *testing.T) {
	for by, c := range map[string]struct{ stop, start func(l *lab) }{
		image.StoppedKey: {func(l *lab) { l.types("\x13") }, func(l *lab) { l.types("\x11") }},
		image.StoppedCall: {
			func(l *lab) { l.need(unix.IoctlSetInt(l.terminal, unix.TCXONC, unix.TCOOFF)) },
			func(l *lab) { l.need(unix.IoctlSetInt(l.terminal, unix.TCXONC, unix.TCOON)) },
		},
	} {
		t.Run(by, func(t *testing.T) {
			sys, e := kernel.New(nil), &image.PtyEnd{}
			l, other := newLab(t), newLab(t)
			l.need(write(l.terminal, []byte("before")))
			c.stop(l)
			stopped := func(l *lab) func() (bool, error) { return (&pair{side: l.terminal}).stopped }
			l.need(await(stopped(l)))
			set, err := Describe(sys, l.master, l.terminal, e)
			l.need(err)
			if e.Stopped != by {
				t.Errorf("stopped by %q, want %q", e.Stopped, by)
			}
			l.need(Restore(sys, other.master, other.terminal, e, set))
			for _, l := range []*lab{l, other} {
				if is, err := stopped(l)(); err != nil || !is {
					t.Errorf("it is not stopped (%v)", err)
				}
				c.start(l)
				l.need(await(func() (bool, error) { is, err := stopped(l)(); return !is, err }))
				if got := l.says(); got != `out "before" in [] rest ""` {
					t.Error(got)
				}
			}
		})
	}
}

// TestModes: what forbids or changes the use of a pseudo-terminal stays, and so does
// that nobody has opened it yet, or that nobody has it open any more.
func TestModes(t *testing.T) {
	sys, l, other := kernel.New(nil), newLab(t), newLab(t)
	l.need(write(l.terminal, []byte("x")), unix.IoctlSetInt(l.terminal, unix.TIOCEXCL, 0),
		unix.IoctlSetPointerInt(l.master, unix.TIOCPKT, 1), unix.IoctlSetPointerInt(l.master, unix.TIOCSPTLCK, 1))
	e, again := &image.PtyEnd{}, &image.PtyEnd{}
	set, err := Describe(sys, l.master, l.terminal, e)
	l.need(err, Restore(sys, other.master, other.terminal, e, set))
	_, err = Describe(sys, other.master, other.terminal, again)
	l.need(err)
	if e.Number++; !e.Locked || !e.Packet || !e.Exclusive || string(e.Output) != "x" || fmt.Sprint(*e) != fmt.Sprint(*again) {
		t.Errorf("%+v, then %+v", e, again)
	}
	fresh, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	l.need(err)
	defer func() { _ = unix.Close(fresh) }()
	for _, ended := range []bool{false, true} {
		if ended {
			l.need(Unlock(fresh))
			fd, err := sys.Terminal(fresh, unix.O_RDWR)
			l.need(err, unix.Close(fd))
		}
		e := &image.PtyEnd{}
		_, err = Describe(sys, fresh, -1, e)
		l.need(err)
		if ready, err := poll(fresh, unix.POLLIN); err != nil || ready&unix.POLLHUP != 0 != ended || e.Ended != ended {
			t.Errorf("ended %v: %#x (%v), %+v", ended, ready, err, e)
		}
	}
}

// TestNumber: a pseudo-terminal gets the number that is asked for when nobody has it,
// and another one otherwise; what was opened on the way is closed.
func TestNumber(t *testing.T) {
	if _, err := os.Stat("/dev/ptmx"); err != nil {
		t.Skip(err)
	}
	ours := func() int {
		list, err := filepath.Glob("/proc/self/fd/*")
		if err != nil {
			t.Fatal(err)
		}
		return len(slices.DeleteFunc(list, func(fd string) bool { // the runtime opens and closes others
			link, _ := os.Readlink(fd)
			return filepath.Base(link) != "ptmx"
		}))
	}
	open := func() (int, error) { return unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0) }
	before, want := ours(), 300
	var held []int
	for _, taken := range []bool{false, true} {
		fd, err := Make(want, open)
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, fd)
		if n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN); err != nil || (n == want) == taken {
			t.Errorf("number %d (%v), while somebody has %d: %v", n, err, want, taken)
		}
	}
	if now := ours(); now != before+2 {
		t.Errorf("%d descriptors, there were %d", now, before)
	}
	for _, fd := range slices.Backward(held) {
		if err := unix.Close(fd); err != nil {
			t.Error(err)
		}
	}
}
