package machine

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
)

// AskEvery is how often the batch system is asked whether the time limit of the
// run has changed. Each query puts load on a system that all users share.
const AskEvery = 10 * time.Minute

// queue is what the batch system has said.
type queue struct {
	system.Outlook
	at      time.Duration // when Left was true
	latency time.Duration // of its slowest answer
	asked   bool
	answers bool // it has answered in this run
}

// refreshOutlook records a routine answer; without one the old outlook holds.
func (s *State) refreshOutlook(a Answer) {
	q := &s.queue
	if !a.Answered && !q.asked {
		s.do(Say{Text: fmt.Sprintf("the batch system does not say how long the job may run; until it does, the program is checkpointed every %v only: %s", s.policy.Interval, a.Problem)})
	}
	q.Left, q.at, q.asked = s.left(), s.now, true
	q.latency = max(q.latency, min(a.Latency, system.AskLimit))
	s.learn(a)
}

// learn records an answer. A run that is known to end is never Running again.
func (s *State) learn(a Answer) {
	if a.Answered {
		s.queue.answers = true
		s.setOutlook(a.Outlook, a)
	}
}

func (s *State) setOutlook(o system.Outlook, a Answer) {
	if s.queue.Fate == system.Running {
		s.exit.diesOfTerm = a.DiesOfTerm
	} else if o.Fate == system.Running {
		return
	}
	s.queue.Outlook, s.queue.at = o, s.now
}

// expectEnd takes the last checkpoint at once, as the run is about to be ended.
func (s *State) expectEnd(a Answer) {
	s.checkpoints.urgent = true
	if q := s.queue; q.Fate == system.Running {
		s.setOutlook(system.Outlook{Fate: system.Ending, Left: q.Grace, Grace: q.Grace}, a)
	}
}

// outdated reports whether the batch system is to be asked again before a
// checkpoint: the limit of the run may have been moved.
func (s *State) outdated(last bool) bool {
	fresh := AskEvery
	if last {
		fresh = Reserve / 2
	}
	return s.queue.Fate == system.Running && s.now-s.queue.at > fresh
}

// left is the time until the run ends, as far as it is known.
func (s *State) left() time.Duration {
	if s.queue.Left == system.Unlimited {
		return system.Unlimited
	}
	return max(0, s.queue.Left-(s.now-s.queue.at))
}

// requeueTime is how long before the end of the run the next one has to be requested.
func (s *State) requeueTime() time.Duration { return Reserve/2 + requeueCalls*s.queue.latency }
