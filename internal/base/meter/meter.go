// Package meter counts the bytes of long operations, for people who wait and for a leader that must tell a
// slow disk from one that hangs.
//
// A process attaches its Board to the context of an operation. Code that knows how much it is about to do
// begins a Task there, and code that moves the bytes adds to it:
//
//	ctx, task := meter.Begin(ctx, meter.Write, size)
//	defer task.End(&err)
//	...
//	meter.From(ctx).Add(n)
//
// Without a Board all of this does nothing. In a cluster, the ops of a supervisor and the copies of a daemon
// have one, and their readings reach the leader with the requests for leases.
package meter

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/job"
)

// Stage is a pass over the memory or the image of a pod.
type Stage string

// The stages.
const (
	Move   Stage = "move"   // memory goes to another node while the ranks run
	Write  Stage = "write"  // an image is written
	Fetch  Stage = "fetch"  // a node gets an image that it has to restore
	Verify Stage = "verify" // an image is read and checked
	Copy   Stage = "copy"   // a node gets a replica
	Store  Stage = "store"  // an image goes to a shared directory
	Load   Stage = "load"   // memory is put back
)

// Work is no stage, and has no bytes. Done is a count of package progress, of a pod's supervisor.
const Work Stage = "work"

// Stages lists the stages in the order in which they happen.
func Stages() []Stage { return []Stage{Move, Write, Fetch, Verify, Copy, Store, Load} }

// Subject is whose bytes are counted. It is zero for a program without a cluster.
type Subject struct {
	Job   job.ID       `json:"job,omitempty"`
	Pod   job.PodIndex `json:"pod,omitempty"`
	Epoch job.Epoch    `json:"epoch,omitempty"`
}

// Reading is how far a Task has come, in bytes. Done does not exceed Total.
type Reading struct {
	Subject
	ID    uint32 `json:"id"` // tells a repetition from the task that it replaces
	Stage Stage  `json:"stage"`
	Done  int64  `json:"done"`
	Total int64  `json:"total"`
	Ended bool   `json:"ended,omitempty"`

	Awaited string `json:"awaited,omitempty"` // of Work that makes no progress: what it waits for
}

// linger is how long a task is listed as ended: longer than the time between two requests for leases.
const linger = 5 * time.Second

// Board holds the tasks of a process: for each pod and stage the newest. The zero value is ready. It is safe
// for concurrent use.
type Board struct {
	mu    sync.Mutex // guards tasks, and ended and seen of each
	tasks []*Task
}

// Task is one stage of one pod. All methods are safe for concurrent use, and do nothing on nil.
type Task struct {
	board       *Board
	is          Reading // without the counts
	done, total atomic.Int64
	ended       bool
	seen        time.Time // when it was first listed as ended
}

type (
	boardKey struct{}
	taskKey  struct{}
)

type attached struct {
	board *Board
	of    Subject
}

// Attach returns a context whose tasks are listed on b, which may be nil.
func (b *Board) Attach(ctx context.Context, of Subject) context.Context {
	return context.WithValue(ctx, boardKey{}, attached{b, of})
}

// Begin starts a task of total bytes. From finds it in the returned context. A task that has just completed
// the same stage of the same subject is continued: the counts include its bytes.
func Begin(ctx context.Context, stage Stage, total int64) (context.Context, *Task) {
	at, _ := ctx.Value(boardKey{}).(attached) //nolint:errcheck // without one the board is nil
	b := at.board
	if b == nil {
		return ctx, nil
	}
	t := &Task{board: b, is: Reading{Subject: at.of, ID: rand.Uint32(), Stage: stage}}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, o := range b.tasks {
		if o.ended && o.is.Subject == at.of && o.is.Stage == stage {
			t.done.Store(o.done.Load())
		}
	}
	t.Left(total)
	b.tasks = append(slices.DeleteFunc(b.tasks, func(o *Task) bool {
		return o.is.Job == t.is.Job && o.is.Pod == t.is.Pod && o.is.Stage == stage
	}), t)
	return context.WithValue(ctx, taskKey{}, t), t
}

// From returns the innermost task of ctx, nil if there is none.
func From(ctx context.Context) *Task {
	t, _ := ctx.Value(taskKey{}).(*Task) //nolint:errcheck // nil will do
	return t
}

// Add counts n more bytes as done. That is progress of the process, also if t is nil.
func (t *Task) Add(n int) {
	if n > 0 {
		progress.Made()
	}
	if t != nil {
		t.done.Add(int64(n))
	}
}

// Grow adds n bytes to the total.
func (t *Task) Grow(n int64) {
	if t != nil {
		t.total.Add(n)
	}
}

// Left corrects the total: n bytes are still to come.
func (t *Task) Left(n int64) {
	if t != nil {
		t.total.Store(t.done.Load() + n)
	}
}

// End completes the task, or withdraws it if *err is not nil.
func (t *Task) End(err *error) { t.end(*err == nil) }

func (t *Task) end(complete bool) {
	if t == nil {
		return
	}
	b := t.board
	b.mu.Lock()
	defer b.mu.Unlock()
	if t.ended = true; !complete {
		b.tasks = slices.DeleteFunc(b.tasks, func(o *Task) bool { return o == t })
	}
}

// Reader counts what is read from r as done.
func (t *Task) Reader(r io.Reader) io.Reader {
	return counted{r, t}
}

type counted struct {
	from io.Reader
	task *Task
}

// Read implements io.Reader.
func (c counted) Read(b []byte) (int, error) {
	n, err := c.from.Read(b)
	c.task.Add(n)
	return n, err
}

// Readings lists the tasks, oldest first. The total of one that has ended is what it has done.
func (b *Board) Readings() (all []Reading) {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tasks = slices.DeleteFunc(b.tasks, func(t *Task) bool {
		return !t.seen.IsZero() && time.Since(t.seen) > linger
	})
	for _, t := range b.tasks {
		if t.ended && t.seen.IsZero() {
			t.seen = time.Now()
		}
		r := t.is
		r.Done, r.Ended = t.done.Load(), t.ended
		if r.Total = r.Done; !r.Ended {
			r.Total = max(r.Done, t.total.Load())
		}
		all = append(all, r)
	}
	return all
}

// Sum adds up the readings of each stage, in the order of Stages.
func Sum(all []Reading) (sums []Reading) {
	for _, stage := range Stages() {
		sum := Reading{Stage: stage}
		for _, r := range all {
			if r.Stage == stage {
				sum.Done, sum.Total = sum.Done+r.Done, sum.Total+r.Total
			}
		}
		if sum.Total > 0 {
			sums = append(sums, sum)
		}
	}
	return sums
}
