// Package idle lets a daemon rest while its cluster has no job.
//
// An idle daemon costs processor time mainly by waking up, as it has next to no work. So
// the loops that check several times a second for problems wait here, and wake together,
// with the one request that the node sends its leader anyway. Safety does not depend on it:
// in a lull a lost node is only found a few seconds later.
package idle

import (
	"context"
	"sync"
)

// Lull is safe for concurrent use. The zero value is not in a lull, and a nil Lull never is.
type Lull struct {
	// Turn is called when a lull begins or ends, in order; may be nil. Set before use.
	Turn func(on bool)

	mu   sync.Mutex    // guards below
	next chan struct{} // closed by the next Set; nil when there is no lull
	age  int           // see Age
}

// Set records whether there is a lull, and wakes all resting goroutines. A caller that
// declares a lull must call Set or Keep again within seconds.
func (l *Lull) Set(on bool) { l.set(func() bool { return on }) }

// Keep is a Set that changes nothing.
func (l *Lull) Keep() { l.set(func() bool { return l.next != nil }) }

// set calls on with mu held.
func (l *Lull) set(on func() bool) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	goesOn := on()
	if l.Turn != nil && goesOn != (l.next != nil) {
		l.Turn(goesOn)
	}
	if l.next != nil {
		close(l.next)
	}
	if goesOn {
		l.next, l.age = make(chan struct{}), l.age+1
	} else {
		l.next, l.age = nil, 0
	}
}

// Age returns how many calls of Set and Keep in a row have declared the lull; 0 without one.
func (l *Lull) Age() int {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.age
}

// Rest waits in a lull for the next Set or the end of ctx, and reports whether it has
// waited for a Set.
func (l *Lull) Rest(ctx context.Context) bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	next := l.next
	l.mu.Unlock()
	if next == nil {
		return false
	}
	select {
	case <-next:
		return true
	case <-ctx.Done():
		return false
	}
}

// Outlast waits until there is no lull, or ctx ends.
func (l *Lull) Outlast(ctx context.Context) {
	for l.Rest(ctx) {
	}
}
