// Package progress tells slow work from work that hangs. A step may last as long as this process makes
// progress, and fails when it has made none for a while:
//
//	ctx, cancel := progress.WithTimeout(ctx, 5*time.Second)
//
// The places through which all work passes call [Made]: kernel calls that a step makes for each thread,
// descriptor or piece of memory, package meter, and the file journal. A poll, a retry or a periodic task must not
// call it, as that would hide a hang. Code that waits for something outside this process names it with [Await].
//
// The count is that of the process: a supervisor, an init or lam carries out one step at a time.
package progress

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
)

var process struct { //nolint:gochecknoglobals // see the package comment
	count atomic.Uint64
	fresh atomic.Bool // count has risen since it was read. Until the next read, all cores share the cache line

	mu    sync.Mutex // guards waits
	waits []*func() string
}

// Made records that a piece of work is done, of which a step has a finite number.
func Made() {
	if !process.fresh.Load() {
		process.fresh.Store(true)
		process.count.Add(1)
	}
}

// Count returns a number that rises between two calls if progress was made.
func Count() uint64 {
	process.fresh.Store(false)
	return process.count.Load()
}

// Await records what the caller waits for, until it calls done. what completes the words "waiting for", and is
// called on other goroutines.
func Await(what func() string) (done func()) {
	process.mu.Lock()
	defer process.mu.Unlock()
	process.waits = append(process.waits, &what)
	return func() {
		process.mu.Lock()
		defer process.mu.Unlock()
		process.waits = slices.DeleteFunc(process.waits, func(w *func() string) bool { return w == &what })
	}
}

// Awaited returns what this process waits for: the newest of Await, or else a file system. It is "" if that
// is not known.
func Awaited() string {
	process.mu.Lock()
	waits := slices.Clone(process.waits)
	process.mu.Unlock()
	if len(waits) == 0 {
		return blockedCall()
	}
	return (*waits[len(waits)-1])()
}

// Stalled is the error of work that has made no progress. It matches context.DeadlineExceeded.
type Stalled struct {
	For     time.Duration
	Awaited string // may be ""
}

// Error implements error.
func (s *Stalled) Error() string {
	if s.Awaited == "" {
		return fmt.Sprintf("no progress for %v", s.For)
	}
	return fmt.Sprintf("no progress for %v, waiting for %s", s.For, s.Awaited)
}

// Unwrap returns context.DeadlineExceeded.
func (*Stalled) Unwrap() error { return context.DeadlineExceeded }

// WithTimeout returns a context that ends when this process has made no progress for d. Its error is then
// a *Stalled.
func WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return Following(parent, d, Count)
}

// Following is WithTimeout for work whose progress shows in another count.
func Following(parent context.Context, d time.Duration, count func() uint64) (context.Context, context.CancelFunc) {
	return wait.WhileChanging(parent, d, count, func() error { return &Stalled{For: d, Awaited: Awaited()} })
}
