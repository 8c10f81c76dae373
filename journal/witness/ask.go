package witness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// ErrNone says that there is no witness, and why: files do not go back with the job.
var ErrNone = errors.New("files do not go back")

// Asker carries questions to the init in which the witness lives: a pid1.Client.
type Asker interface {
	Ask(ctx context.Context, question []byte) (answer []byte, err error)
}

// said is an Answer as it is transmitted.
type said struct {
	Answer
	Failure  *apierror.Error    `json:"failure,omitempty"`
	Conflict *job.ConflictError `json:"conflict,omitempty"` // in place of Failure
	Room     *aside.RoomError   `json:"room,omitempty"`     // likewise
}

// sentinels are the errors that callers look for, by the code under which each travels.
func sentinels() map[apierror.Code]error {
	return map[apierror.Code]error{
		apierror.Impossible: ErrNone, apierror.NoSuch: journal.ErrUnknownEpoch, apierror.Busy: journal.ErrPlaying,
		apierror.Refused: statefile.ErrNewer,
	}
}

// failed is an error of the witness as the asking side sees it.
type failed struct {
	text string
	is   error
}

func (f *failed) Error() string { return f.text }
func (f *failed) Unwrap() error { return f.is }

// Ask gives the witness an order. If ctx ends, the order is still carried out, except for Back: Back stops
// early, and Ask returns once it has stopped, because no other Back may begin before then.
//
// Expected errors: ErrNone; *job.ConflictError; journal.ErrUnknownEpoch, journal.ErrPlaying, statefile.ErrNewer; others of
// package journal, as text; those of the transport.
func Ask(ctx context.Context, to Asker, o Order) (Answer, error) {
	question, err := json.Marshal(o)
	if err != nil {
		return Answer{}, err
	}
	if o.Op == Back {
		whole := context.WithoutCancel(ctx)
		defer stopWith(ctx, func() { _, _ = Ask(whole, to, Order{Op: Stop}) })() // the answer to Back says what became of it
		ctx = whole
	}
	if slices.Contains([]Op{Start, Begin, Flush, Back, Refresh, Replan, Save}, o.Op) { // no process runs, whose calls would count
		defer follow(ctx, to, o.Op)()
	}
	raw, err := to.Ask(ctx, question)
	if err != nil {
		return Answer{}, fmt.Errorf("files: %s: %w", o.Op, err)
	}
	var s said
	if err := json.Unmarshal(raw, &s); err != nil {
		return Answer{}, fmt.Errorf("files: %s: answer: %w", o.Op, err)
	}
	if s.Conflict != nil {
		return s.Answer, s.Conflict
	}
	if s.Room != nil {
		return s.Answer, s.Room
	}
	if s.Failure == nil {
		return s.Answer, nil
	}
	return s.Answer, &failed{text: s.Failure.Text, is: sentinels()[s.Failure.Code]}
}

// followEvery is how often a witness that works on an order is asked for its progress.
const followEvery = 500 * time.Millisecond

// follow makes the progress of the witness that of this process, until stop is called.
func follow(ctx context.Context, to Asker, op Op) (stop func()) {
	var last atomic.Pointer[Answer]
	done := progress.Await(func() string {
		what := fmt.Sprintf("the journal of the job's files (%s)", op)
		if a := last.Load(); a != nil && a.Awaited != "" {
			what += ", which waits for " + a.Awaited
		}
		return what
	})
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() {
		for range wait.Ticks(ctx, followEvery) {
			a, err := Ask(ctx, to, Order{Op: Progress})
			if err != nil { // the order fails too
				return
			}
			if before := last.Swap(&a); before != nil && before.Progress != a.Progress {
				progress.Made()
			}
		}
	})
	return func() {
		cancel()
		following.Wait()
		done()
	}
}

// stopWith calls stop once ctx ends. The returned function cancels this, and waits for a stop that
// is under way, which would otherwise hit the next order.
func stopWith(ctx context.Context, stop func()) (end func()) {
	over := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() { defer close(over); stop() })
	return func() {
		if !cancel() {
			<-over
		}
	}
}

// answered packs what the witness says, for Ask.
func answered(a Answer, err error) ([]byte, error) {
	s := said{Answer: a}
	if err != nil && !errors.As(err, &s.Conflict) && !errors.As(err, &s.Room) {
		s.Failure = &apierror.Error{Code: apierror.Internal, Text: err.Error()}
		codes := sentinels()
		for _, code := range slices.Sorted(maps.Keys(codes)) {
			if errors.Is(err, codes[code]) {
				s.Failure.Code = code
			}
		}
	}
	return json.Marshal(s)
}
