// Package progress shows how far a command has come, in one line on a terminal.
package progress

import (
	"context"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/wait"
)

const (
	noticeable = time.Second // shorter waits show nothing
	redraw     = 250 * time.Millisecond

	erase = "\x1b[K" // from the cursor to the end of the line
)

// Line is the last line of a terminal. A nil Line shows nothing. It is safe for concurrent use.
type Line struct {
	out     io.Writer
	columns func() int // 0 while the terminal is not ours to draw on

	mu    sync.Mutex // guards drawn, and orders the writes
	drawn bool
}

// On returns the Line of w, nil unless that is a terminal which can erase a line. kind is $TERM.
func On(w io.Writer, kind string) *Line {
	f, ok := w.(*os.File)
	if !ok || kind == "" || kind == "dumb" {
		return nil
	}
	fd := int(f.Fd())
	if !term.IsTerminal(fd) {
		return nil
	}
	return &Line{out: w, columns: func() int { return columns(fd) }}
}

// columns returns the width of a terminal if this process is in its foreground, else 0. Both can change at
// any time.
func columns(fd int) int {
	if group, err := unix.IoctlGetUint32(fd, unix.TIOCGPGRP); err != nil || int(group) != unix.Getpgrp() {
		return 0
	}
	if width, _, err := term.GetSize(fd); err == nil && width > 0 {
		return width
	}
	return 80
}

// Visible reports whether Show would draw now.
func (l *Line) Visible() bool { return l != nil && l.columns() > 0 }

// Source returns the bytes of each stage, as meter.Sum does. ok is false while they are not known.
type Source func(context.Context) (stages []meter.Reading, ok bool)

// Show keeps the line up to date until stop is called, which erases it. stop may be called more than once.
func (l *Line) Show(ctx context.Context, title string, from Source) (stop func()) {
	if l == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var drawer sync.WaitGroup
	drawer.Go(func() {
		defer l.Aside(func() {})
		begun, c := time.Now(), course{title: title}
		for wait.Sleep(ctx, redraw) {
			if !l.Visible() {
				l.Aside(func() {})
				continue
			}
			stages, ok := from(ctx)
			now := time.Since(begun)
			if ok {
				c.note(now, stages)
			}
			if c.known() && now >= noticeable && ctx.Err() == nil {
				l.draw(&c, now)
			}
		}
	})
	return func() {
		cancel()
		drawer.Wait()
	}
}

// ShowOwn is Show for the work that this process does with the returned context.
func (l *Line) ShowOwn(ctx context.Context, title string) (_ context.Context, stop func()) {
	if l == nil {
		return ctx, func() {}
	}
	b := &meter.Board{}
	stop = l.Show(ctx, title, func(context.Context) ([]meter.Reading, bool) { return meter.Sum(b.Readings()), true })
	return b.Attach(ctx, meter.Subject{}), stop
}

func (l *Line) draw(c *course, now time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if width := l.columns(); width > 1 { // some terminals wrap in the last column
		l.drawn = true
		l.write("\r" + c.text(now, width-1) + erase)
	}
}

// Aside erases the line and calls say, whose output must end with a newline. The line returns below it.
func (l *Line) Aside(say func()) {
	if l == nil {
		say()
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.drawn && l.Visible() { // in the background, the line is the shell's
		l.write("\r" + erase)
	}
	l.drawn = false
	say()
}

func (l *Line) write(text string) {
	_, _ = io.WriteString(l.out, text) //nolint:errcheck // the command goes on without its line
}
