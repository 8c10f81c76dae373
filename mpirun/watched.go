package mpirun

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// Earlier is a job that was restarted. Its command line is parsed again, for its output options.
type Earlier struct {
	Job     job.ID         // 0: there is none
	Printed control.Cursor // how much of its output an earlier client has printed
}

// Watched is a job that runs, for a caller who has to know how much of its output was printed.
type Watched struct {
	ID job.ID

	s   *session
	pos *positions
	out *replay

	inputIn job.Incarnation // in which the last Hold found the input complete; 0: for good
	repeats [3]bool         // see Repeats
}

// errInput says that what a job has read could not be given again.
var errInput = errors.New("the program has not received all of its standard input yet")

// Retain makes every checkpoint hold all output that has not been printed yet, until done is called.
// Ranks that print much meanwhile are blocked.
func (w *Watched) Retain() (done func()) { return w.s.acks.pause() }

// Knows reports whether the pods have told how far the output of all ranks was rolled back for incarnation inc.
// Until then, Hold may count output that the job has taken back. The first incarnation follows no rollback.
func (w *Watched) Knows(ranks int, inc job.Incarnation) bool {
	return inc <= 1 || w.out.unsettled.knows(ranks, inc)
}

// Hold stops the printing of output until release is called, and returns how much of it was
// printed: an unterminated line does not count. With drop the rest is never printed, nor how
// the job ends, as it goes on elsewhere. It may be called again.
//
// Expected errors: errInput: a restarted job could not be given the rest of its input; errReplaying.
func (w *Watched) Hold() (printed control.Cursor, release func(drop bool), err error) {
	if w.inputIn = 0; w.s.stdin != nil && !w.s.given.Load() {
		if w.inputIn = job.Incarnation(w.s.given.completeIn.Load()); w.inputIn == 0 {
			return nil, nil, errInput
		}
	}
	for _, m := range w.s.muxes {
		m.mu.Lock()
	}
	printed = w.pos.now()
	if w.repeats, err = w.out.unsettled.lower(printed); err != nil {
		for _, m := range w.s.muxes {
			m.mu.Unlock()
		}
		return nil, nil, err
	}
	var once sync.Once
	return printed, func(drop bool) {
		once.Do(func() {
			w.s.passed.Store(drop)
			for _, m := range w.s.muxes {
				if drop {
					m.w = io.Discard
				}
				m.mu.Unlock()
			}
		})
	}, nil
}

// Repeats reports whether the last Hold came during a replay, so that a client that starts at its
// positions may print lines of standard output a second time.
func (w *Watched) Repeats() bool { return w.repeats[1] }

// RepeatsStderr is Repeats for standard error. It is also true if the lines that are still to be
// repeated are complaints about a lost node, which never come again.
func (w *Watched) RepeatsStderr() bool { return w.repeats[2] }

// CheckInput refuses a checkpoint that was taken after the last Hold, if the job has started again in
// incarnation inc and may not have had all its input again by then.
//
// Expected errors: errInput.
func (w *Watched) CheckInput(inc job.Incarnation) error {
	if w.inputIn != 0 && inc > w.inputIn {
		return errInput
	}
	return nil
}

// Rest writes to p what a job that has ended printed since a position.
//
// Expected errors: one when some of it is not kept any more; those of writing.
func Rest(ctx context.Context, p Process, id job.ID, since control.Cursor) error {
	p.Earlier.Printed = since
	s := &session{p: p, client: p.client(), id: id, broken: make(chan struct{}), jobEnded: make(chan struct{})}
	close(s.jobEnded)
	pos := openPositions(p.Dirs, id)
	defer pos.close(true)
	out, finish, err := s.output(pos)
	if err != nil {
		return err
	}
	return errors.Join(s.read(ctx, out), out.finish(), out.verdict(), finish())
}
