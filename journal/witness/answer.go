package witness

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/journal/internal/call"
)

// fileHandler is the intercept.Handler for the calls that change files.
type fileHandler struct{ w *Witness }

func (h fileHandler) Handle(c *intercept.Call) bool {
	if c.EnsureProgress() && (c.NR != unix.SYS_GETDENTS64 || !h.w.hideEntries(c)) && !h.w.relay.answerSync(c) {
		(&request{Call: c, w: h.w}).answer()
	}
	return true
}

// answer records what the call may change, and lets it go on.
func (r *request) answer() {
	c, known := calls[r.NR]
	if r.noteSeen() || (seekCall{r}).note() || !known {
		r.Continue()
		return
	}
	r.op = c.op
	for _, n := range c.names {
		r.names = append(r.names, r.at(n[0], n[1]))
	}
	if spareMask(r) || r.op == call.Unlink && r.err == nil && r.w.Kept.spare(r.Call, r.names[0]) {
		return
	}
	if r.w.relay.intercede(r) {
		return
	}
	r.noteOpen()
	in, err := r.intent(c)
	switch {
	case errors.Is(err, errHarmless), errors.Is(err, intercept.ErrInvalid):
		r.Continue()
	case err != nil:
		r.Report(fmt.Errorf("a call of process %d is not understood, and what it changes may not go back: %w", r.TID, err))
		r.Continue()
	case !r.GetsAnswer() && !r.Waits(): // what was read may be of another call
		r.Continue()
	default:
		record(&caller{request: r}, in)
	}
}

// record has the journal prepare a call, and answers it.
func record(c *caller, in call.Intent) {
	res := c.prepare(in)
	if res.Reopens {
		in.Flags &^= unix.O_EXCL
	}
	if res.Watched || res.Reopens || c.w.eager && res.MayGrow && !res.Answered && c.Watches(leastWatched) {
		if c.left {
			res.Finish()
			return
		}
		if openWatched(c, in.Flags, res) {
			return
		}
		c.unwatched = true
		res = c.prepare(in)
	}
	switch {
	case res.Answered:
		res.Finish()
		c.Return(0, res.Errno)
	case len(res.Pending) > 0:
		c.ContinueFor(c.w.pending.add(c.Call, res))
	default:
		c.Continue()
	}
}

// openWatched answers an open with a descriptor whose writes are announced, and finishes res. It returns false if the
// file could not be opened.
func openWatched(c *caller, flags int, res call.Result) bool {
	return c.OpenInRange(intercept.Opening{
		First: intercept.FirstWatched, Last: intercept.LastWatched, CloseOnExec: flags&unix.O_CLOEXEC != 0, Free: freeWatched, Made: res.Finish,
		Open: func() (int, error) { return openForCaller(c, flags, !res.Watched) },
		Missed: func(again *intercept.Call, pid, fd int) {
			(&request{Call: again, w: c.w}).onOpen(pid, fd, c.w.files.NoteUnannounced)
		},
	})
}

// freeWatched returns a number whose writes are announced. It returns none when there is no such number, or the caller
// may count on the lowest.
func freeWatched(c *intercept.Call) int {
	if c.Thread.Crowded() { // another thread may get our number
		return none
	}
	return c.Thread.FreeWatched()
}

// RecordPermissions is ids.Handler.Record.
func (w *Witness) RecordPermissions(c *intercept.Call, fd int) (done func()) {
	r := &request{Call: c, w: w}
	if fd = r.fileForInit(fd); w.files == nil || fd == none {
		return func() {}
	}
	res := (&caller{request: r}).prepare(call.Intent{Op: call.Permissions, Name: call.Name{Dir: fd}})
	return res.Finish
}

func (c *caller) prepare(in call.Intent) call.Result {
	in.Caller, c.found = c, in.Name
	err := c.leaveRoot(&in)
	var res call.Result
	if err == nil {
		res, err = c.w.files.Prepare(in)
	} else if errors.As(err, new(unix.Errno)) { // the call fails in the same way
		err = nil
	}
	if err != nil {
		c.Report(fmt.Errorf("%s may not go back: %w", describe(c.request, in.Name), err))
	}
	for _, name := range res.Outside {
		c.w.outside.add(&c.w.outside.files, name)
	}
	return res
}

// openForCaller opens a file, which exists unless it may be created. It does not wait for the holder of a lease.
func openForCaller(c *caller, flags int, mayCreate bool) (int, error) {
	n, err := c.Open(c.found)
	if err != nil {
		return none, err
	}
	if !mayCreate {
		flags &^= unix.O_CREAT
	}
	if flags&unix.O_CREAT != 0 {
		if err := c.Thread.AdoptUmask(); err != nil {
			return none, err
		}
	}
	fd, err := unix.Openat(n.Dir, n.Path, flags&^unix.O_CLOEXEC|unix.O_NONBLOCK, c.mode)
	if err != nil {
		return none, err
	}
	unix.CloseOnExec(fd)
	if _, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags); err != nil {
		_ = unix.Close(fd) // nothing was written
	}
	return fd, err
}
