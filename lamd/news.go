package lamd

import (
	"context"
	"sync"

	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/scheduler"
)

// news tells waiters that the replicated state has changed. Safe for
// concurrent use.
type news struct {
	mu      sync.Mutex // guards below
	index   uint64     // of the newest state seen
	changed chan struct{}
}

func newNews() *news { return &news{changed: make(chan struct{})} }

// after returns a channel that is closed once the state is newer than index.
func (n *news) after(index uint64) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.index > index {
		ch := make(chan struct{})
		close(ch)
		return ch
	}
	return n.changed
}

// follow passes on the scheduler's updates until ctx ends, to saw as well. Each update ends
// a lull: it may bring a job.
func (n *news) follow(ctx context.Context, s *scheduler.Scheduler, rest *idle.Lull, saw func(*scheduler.State)) error {
	w := s.Watch()
	defer w.Close()
	saw(s.State())
	n.reach(s.State().Index)
	for {
		u, err := w.Next(ctx)
		if err != nil {
			return err
		}
		rest.Set(false)
		saw(u.State)
		n.reach(u.State.Index)
	}
}

func (n *news) reach(index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if index > n.index {
		n.index = index
		close(n.changed)
		n.changed = make(chan struct{})
	}
}
