package sandbox

import (
	"context"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/journal/witness"
)

// Exit is the end of a process, by its pid inside.
type Exit struct {
	PID    int
	Status unix.WaitStatus
}

// exits forwards the exits that init reports, or keeps them for Wait.
type exits struct {
	forward chan<- Exit

	mu      sync.Mutex
	status  map[int]unix.WaitStatus
	changed chan struct{} // closed and renewed at every exit
	gone    bool          // no more exits will be reported
}

func (e *exits) note(pid int, status unix.WaitStatus) {
	if e.forward != nil {
		e.forward <- Exit{pid, status}
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.status[pid] = status
	close(e.changed)
	e.changed = make(chan struct{})
}

func (e *exits) end() {
	if e.forward != nil {
		close(e.forward)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.gone = true
	close(e.changed)
}

// Start is pid1.Client.Start with a deadline. If a thread has the wanted pid, the next ones are tried: the
// number only has to be high and known.
func (in *Sandbox) Start(ctx context.Context, spec pid1.Spec, files ...*os.File) (pid1.Process, error) {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	spec.Nearby = true
	return in.Client.Start(ctx, spec, files...)
}

// Files sends an order to the file witness. The Open order must come before any program is started.
//
// Expected errors: those of witness.Ask.
func (in *Sandbox) Files(ctx context.Context, o witness.Order) (witness.Answer, error) {
	return witness.Ask(ctx, in, o)
}

// Forget drops the exits that nobody has waited for, so that Wait is not misled when their pids are used again.
func (in *Sandbox) Forget() {
	in.exits.mu.Lock()
	defer in.exits.mu.Unlock()
	clear(in.exits.status)
}

// Wait waits until the process with the given pid inside has ended, and
// returns its wait status. It also knows processes that were cloned into the
// namespace as children of init.
//
// Expected errors: ctx's; one that says that init is gone.
func (in *Sandbox) Wait(ctx context.Context, inner int) (unix.WaitStatus, error) {
	e := &in.exits
	for {
		e.mu.Lock()
		status, ok := e.status[inner]
		changed, gone := e.changed, e.gone
		if ok {
			delete(e.status, inner)
		}
		e.mu.Unlock()
		if ok {
			return status, nil
		}
		if gone {
			return 0, fmt.Errorf("init: %w", pid1.ErrGone)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// Orders returns what sends orders to the file witness of an init.
func Orders(init witness.Asker) func(context.Context, witness.Order) (witness.Answer, error) {
	return func(ctx context.Context, o witness.Order) (witness.Answer, error) { return witness.Ask(ctx, init, o) }
}
