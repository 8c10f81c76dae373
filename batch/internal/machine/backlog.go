package machine

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

const (
	// assumedRate is how fast checkpoints are taken to be stored until a large one was timed, in bytes per second.
	assumedRate = 50 << 20
	// largeCheckpoint is the size from which the duration of a checkpoint shows that rate, in bytes.
	largeCheckpoint = 64 << 20
)

// backlog estimates how much longer than the previous one the next checkpoint will take, because of the scratch
// files that the program has written since.
type backlog struct {
	bytes    int64
	rate     float64 // 0 until it is measured
	measured time.Duration
	slowest  time.Duration // of the checkpoints of this run
	warned   bool
}

func (b *backlog) duration() time.Duration {
	rate := b.rate
	if rate == 0 {
		rate = assumedRate
	}
	return time.Duration(float64(b.bytes) / rate * float64(time.Second))
}

func (b *backlog) saved(s Checkpointed) {
	if b.bytes, b.slowest = 0, max(b.slowest, s.Took); s.New >= largeCheckpoint && s.Took > 0 {
		b.rate = float64(s.New) / s.Took.Seconds()
	}
}

// extraTime is pace.extra. The scratch files of other nodes cannot be measured from here, so the slowest
// checkpoint stands in for them.
func (s *State) extraTime() time.Duration {
	if s.policy.Cluster {
		return max(0, s.backlog.slowest-s.checkpoints.took)
	}
	return s.backlog.duration()
}

// untilMeasuring returns the time until the backlog is measured again: the nearer the end, the more often.
func (s *State) untilMeasuring() time.Duration {
	if !s.policy.Scratch || s.checkpoints.urgent || s.left() == system.Unlimited {
		return system.Unlimited
	}
	return max(0, max(system.TryAgain, s.left()/20)-(s.now-s.backlog.measured))
}

// onMeasured renews the backlog, and warns once if the time that the last checkpoint gets is too short for it.
func (s *State) onMeasured(e Measured) {
	b, margin := &s.backlog, s.policy.Margin
	if b.measured = s.now; !e.Failed {
		b.bytes = e.Bytes
	}
	if need := b.duration(); !b.warned && margin > 0 && need > margin {
		b.warned = true
		s.do(Say{Text: fmt.Sprintf("%s of new scratch files need about %v to be stored, more than the margin of %v: the last checkpoint will begin earlier",
			job.SizeText(b.bytes), need.Round(time.Second), margin)})
	}
}
