package wishes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Env is the environment variable from which a program learns that it runs under lampause. It must
// not be empty; [Around] returns its value.
const Env = "LAMPAUSE"

// Patience is how long a checkpoint waits for critical sections and callbacks, unless
// the user says otherwise.
const Patience = 10 * time.Second

// Event is what programs are notified of.
type Event uint32

// The events; Prepare sends before. Source: include/lampause.h.
const (
	before     Event = 1
	Continued  Event = 2 // the checkpoint is over, or was given up
	RolledBack Event = 3 // the same processes are back at a checkpoint
	Restarted  Event = 4 // the processes are new
)

// Objection says which program is not ready, and why.
type Objection struct {
	PID      int    // in our pid namespace
	Program  string // its name
	Callback string // the program's name for it; "" if no callback is involved
	Why      string
	Stopped  bool // it is late because its process is stopped
}

// String returns one line for messages.
func (o Objection) String() string {
	who := fmt.Sprintf("process %d (%s)", o.PID, o.Program)
	if o.Callback != "" {
		who += fmt.Sprintf(": callback %q", o.Callback)
	}
	return who + " " + o.Why
}

// Refusal is the error for programs that are not ready for a checkpoint, or did not resume
// properly after one. It may be temporary.
type Refusal struct{ Objections []Objection } // at least one

// Error lists all objections.
func (r *Refusal) Error() string {
	lines := make([]string, len(r.Objections))
	for i, o := range r.Objections {
		lines[i] = o.String()
	}
	return strings.Join(lines, "; ")
}

// Programs is a set of processes that take part in their checkpoints. Its methods must be called
// one at a time, except for Inside.
type Programs struct {
	pages  []*page
	closed []Objection // for programs that can no longer be reached
}

// Find looks among pids (of our pid namespace) for processes that take part, and reserves them for
// the caller until Close. Processes that end meanwhile are skipped. It does not stop them, and
// waits only for another lampause that is at work on them. Programs that have closed their
// descriptor are included but cannot be notified: Prepare and Answers name them.
//
// Expected errors: *Refusal; those of reading /proc; ctx's.
func Find(ctx context.Context, pids []int) (_ *Programs, err error) {
	p := &Programs{}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.Close())
		}
	}()
	for _, pid := range pids {
		pages, closed, err := pagesOf(pid)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) {
			continue
		}
		if err != nil {
			return nil, err
		}
		p.pages, p.closed = append(p.pages, pages...), append(p.closed, closed...)
	}
	for _, g := range p.pages {
		if err := g.lock(ctx); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// Len returns the number of programs; if it is 0, all other methods do nothing.
func (p *Programs) Len() int { return len(p.pages) + len(p.closed) }

// Prepare waits until no thread is in a critical section, keeps threads from entering one, and has
// the callbacks called. Nothing is stopped. Whatever it returns, Tell must follow, and after an
// error immediately. An error does not rule out other checkpoints.
//
// Expected errors: *Refusal with all programs that failed, or are not ready when ctx ends.
func (p *Programs) Prepare(ctx context.Context) error {
	if err := p.answers(ctx, "has not returned since the last checkpoint"); err != nil {
		return err
	}
	for _, g := range p.pages {
		g.mem.Store(atClosed, 1)
	}
	r := &Refusal{}
	for _, g := range p.pages {
		if reached, stopped := g.until(ctx, atInside, func(n uint32) bool { return n == 0 }); !reached {
			r.addLate(g, "", "is in a critical section", stopped)
		}
	}
	if err := r.err(); err != nil {
		return err
	}
	p.give(before)
	return p.answers(ctx, "has not returned")
}

// Tell triggers the callbacks and reopens the critical sections, without waiting for either.
// Frozen processes react when they resume. A rollback or restart event that callbacks have not
// handled yet, because their process has been stopped since then, is not replaced by Continued:
// they have memory to refill.
func (p *Programs) Tell(e Event) {
	p.give(e)
	for _, g := range p.pages {
		if g.mem.Load(atAttended) == 0 { // else the callbacks come first
			g.mem.Store(atClosed, 0)
			g.mem.Wake(atClosed)
		}
	}
}

// Answers waits until the callbacks that Tell triggered have returned. Callbacks that are still
// running when ctx ends continue, and keep the critical sections closed until they are done.
//
// Expected errors: *Refusal with those that have not returned, or failed.
func (p *Programs) Answers(ctx context.Context) error { return p.answers(ctx, "has not returned") }

// PIDs lists the programs that can be notified.
func (p *Programs) PIDs() []int {
	pids := make([]int, len(p.pages))
	for i, g := range p.pages {
		pids[i] = g.pid
	}
	return pids
}

// Inside returns the programs that are in critical sections now. It may be called while
// another method waits.
func (p *Programs) Inside() []Objection {
	r := &Refusal{}
	for _, g := range p.pages {
		if g.mem.Load(atInside) != 0 {
			r.add(g, "", "is in a critical section")
		}
	}
	return r.Objections
}

// Close releases the programs. Running callbacks continue.
func (p *Programs) Close() error {
	var err error
	for _, g := range p.pages {
		err = errors.Join(err, g.close())
	}
	p.pages, p.closed = nil, nil
	return err
}

// give writes an order to every page. See Tell for the exception.
func (p *Programs) give(e Event) {
	for _, g := range p.pages {
		last := g.mem.Load(atOrder)
		if e == Continued && Event(last%8) != before && last != g.mem.Load(atDone) {
			continue
		}
		g.order = (last/8+1)*8 + uint32(e)
		g.mem.Store(atOrder, g.order)
		g.mem.Wake(atOrder)
	}
}

// answers waits until the last order of each page is carried out.
func (p *Programs) answers(ctx context.Context, late string) error {
	r := &Refusal{slices.Clone(p.closed)}
	for _, g := range p.pages {
		if g.mem.Load(atAttended) == 0 {
			continue
		}
		order := g.mem.Load(atOrder)
		if reached, stopped := g.until(ctx, atDone, func(n uint32) bool { return n == order }); !reached {
			r.addLate(g, g.callback(), late, stopped)
		} else if n := int32(g.mem.Load(atStatus)); n != 0 && g.order != 0 { //nolint:gosec // signed there
			r.add(g, g.callback(), fmt.Sprintf("failed: it returned %d", n))
		}
	}
	return r.err()
}

func (r *Refusal) add(g *page, callback, why string) { r.addLate(g, callback, why, false) }

func (r *Refusal) addLate(g *page, callback, why string, stopped bool) {
	if stopped {
		why += ", as the process is stopped"
	}
	r.Objections = append(r.Objections, Objection{PID: g.pid, Program: nameOf(g.pid), Callback: callback, Why: why, Stopped: stopped})
}

// err returns r, or nil if it has no objections.
func (r *Refusal) err() error {
	if len(r.Objections) == 0 {
		return nil
	}
	return r
}

// slice is how soon a wait notices that its context or the process has ended.
const slice = 50 * time.Millisecond

// until waits for a word to have a wanted value, and reports whether it has. The word no longer
// matters once the process has ended. A stopped process is not waited for; it may have gone on when until returns.
// It is progress if the process has fewer descriptors than ever in this wait: --fabric closes one for each of
// thousands of peers.
func (p *page) until(ctx context.Context, at int, wanted func(uint32) bool) (reached, stopped bool) {
	const countEvery = 10 // slices
	fewest := math.MaxInt
	for i := 1; ; i++ {
		n := p.mem.Load(at)
		if wanted(n) || ptrace.Ended(p.pid) {
			progress.Made()
			return true, false
		}
		if i%countEvery == 0 {
			if fds, err := procfs.FDs(p.pid); err == nil && len(fds) < fewest {
				if fewest != math.MaxInt {
					progress.Made()
				}
				fewest = len(fds)
			}
		}
		if stopped = ptrace.GroupStopped(p.pid); stopped || ctx.Err() != nil {
			return wanted(p.mem.Load(at)), stopped
		}
		p.mem.Wait(at, n, slice)
	}
}

// lock shows the program that lampause is at work, and waits for any other holder of the lock.
func (p *page) lock(ctx context.Context) error {
	whole := unix.Flock_t{Type: unix.F_WRLCK}
	for {
		err := unix.FcntlFlock(p.file.Fd(), unix.F_OFD_SETLK, &whole)
		if err != unix.EAGAIN && err != unix.EACCES { //nolint:errorlint // errnos
			return err
		}
		select {
		case <-ctx.Done():
			r := &Refusal{}
			r.add(p, "", "is being checkpointed by somebody else")
			return r
		case <-time.After(slice):
		}
	}
}
