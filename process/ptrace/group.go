package ptrace

import (
	"runtime"

	"golang.org/x/sync/errgroup"
)

// Concurrency returns how many processes are worked on at a time. Their tracers poll, so a thousand of them would
// starve the thread that renews the pod's lease.
func Concurrency() int { return max(64, 2*runtime.GOMAXPROCS(0)) }

// NewGroup returns a group for one task per process. The tasks must not wait for each other.
func NewGroup() *errgroup.Group {
	g := &errgroup.Group{}
	g.SetLimit(Concurrency())
	return g
}

// Each calls fn for all items in such a group.
func Each[T any](items []T, fn func(i int, item T)) {
	g := NewGroup()
	for i, item := range items {
		g.Go(func() error { fn(i, item); return nil })
	}
	_ = g.Wait() // always nil
}
