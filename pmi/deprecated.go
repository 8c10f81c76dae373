package pmi

import (
	"context"

	"github.com/lampause/lampause/job"
)

// Fence is this pod's part of a job-wide barrier.
//
// Deprecated: Use Barrier.
type Fence = Barrier

// OnFence says that a barrier is complete.
//
// Deprecated: Use OnBarrier.
type OnFence = OnBarrier

// DoFence hands a barrier, in the field Barrier, to the other pods.
//
// Deprecated: Use DoBarrier.
type DoFence = DoBarrier

// Fencer meets the other pods of the job.
//
// Deprecated: Use Others.
type Fencer interface {
	// Fence is Others.Meet.
	Fence(ctx context.Context, f Fence) (map[string]string, error)
}

// meet calls Others, or Fencer if only that is set.
func (c *Config) meet(ctx context.Context, b Barrier) (map[string]string, error) {
	if c.Others == nil {
		return c.Fencer.Fence(ctx, b)
	}
	return c.Others.Meet(ctx, b)
}

// Fences returns every barrier at which this pod has arrived, oldest first.
//
// Deprecated: Use Barriers.
func (s *Server) Fences() []Fence { return s.Barriers() }

// Arrivals returns how many barriers each rank has entered.
//
// Deprecated: Use Met or Phases to follow the progress of the ranks.
func (s *Server) Arrivals() map[job.Rank]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[job.Rank]int, len(s.state.Ranks))
	for r, st := range s.state.Ranks {
		out[r] = st.Arrived
	}
	return out
}
