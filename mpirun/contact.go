package mpirun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// errNoQuorum says that the job was given up, since the cluster had no majority for too long.
var errNoQuorum = errors.New("no majority")

const (
	contactEvery = 500 * time.Millisecond
	contactMax   = 3 * time.Second // for one answer
)

// contact tells the leader that mpirun is there, for jobs that need it (--no-quorum abort).
type contact struct {
	ask   func(context.Context, control.Word) (control.Word, error)
	limit time.Duration
	note  func(string)

	heard time.Time // when the leader last answered
	word  control.Word
}

// keep stays in contact with the leader until ctx ends. It returns false when contact was lost for so long
// that no rank can compute any more: the leader counts from when it issued the latest control.Word.
func (c *contact) keep(ctx context.Context) bool {
	told := false
	for last := time.Now(); ctx.Err() == nil; {
		began := time.Now()
		if began.Sub(last) > 2*(contactMax+contactEvery) { // this process was stopped, and may reach the leader again now
			c.heard = began
		}
		last = began
		call, cancel := context.WithTimeout(ctx, contactMax)
		w, err := c.ask(call, c.word)
		cancel()
		pause := contactEvery / 10 // the ranks stay frozen until we reach a new leader
		switch {
		case err == nil:
			pause = contactEvery
			if w.Term != c.word.Term {
				pause = 0 // a new leader accepts only a Word that it issued itself
			}
			c.word, c.heard = w, time.Now()
		case ctx.Err() != nil:
		case c.word.Limit > 0 && began.Sub(c.heard) > c.word.Limit:
			return false
		case c.word.Limit == 0 && began.Sub(c.heard) > c.limit && !told:
			told = true
			c.note("--no-quorum abort has no effect: no daemon has confirmed that it stops the job when mpirun is out of reach")
		}
		wait.Sleep(ctx, pause)
	}
	return true
}

// keepContact gives the job up when there was no majority for too long.
func (s *session) keepContact(ctx context.Context, cancel context.CancelCauseFunc) {
	c := &contact{limit: s.noQuorum, heard: time.Now(), note: s.tell, ask: func(ctx context.Context, said control.Word) (control.Word, error) {
		w, err := s.client.Contact(ctx, s.id, said)
		if err == nil {
			s.epoch.Store(uint64(w.Epoch))
		}
		return w, err
	}}
	if !c.keep(ctx) {
		cancel(errNoQuorum)
	}
}

// takeLeave tells the leader that this mpirun will no longer give the job up. It returns false if no leader
// received the message.
func (s *session) takeLeave(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), contactMax)
	defer cancel()
	for ctx.Err() == nil {
		if _, err := s.client.Contact(ctx, s.id, control.Word{Last: true}); err == nil {
			return true
		}
		select { // there may be a new leader in a moment
		case <-ctx.Done():
		case <-time.After(contactEvery / 10):
		}
	}
	return false
}

// forsaken returns the exit code and the message for a job that this mpirun has given up.
func (s *session) forsaken() (code int, text string) {
	text = fmt.Sprintf("no majority of the cluster for %v: job %v was given up (--no-quorum abort), and its ranks never run again", s.noQuorum, s.label())
	if s.epoch.Load() == 0 {
		return job.ExitNoNodes, text + "; it had no checkpoint yet"
	}
	return job.ExitCheckpoint, text + s.label().Hint("; boot the cluster anew (lam halt, lam boot), then `lam restart %v --attach` goes on from its newest checkpoint", s.id)
}
