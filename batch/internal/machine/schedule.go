package machine

import (
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/cost"
)

// pace holds what decides when the next checkpoint begins.
type pace struct {
	interval time.Duration // between the starts of two checkpoints
	before   time.Duration // the last one begins that long before the end; 0: as measured
	left     time.Duration // until the run ends
	since    time.Duration // since the last checkpoint began, or the program
	took     time.Duration // the last one, from its start until it was durable; 0 for none yet
	extra    time.Duration // how much longer the next one may take, for new scratch files
	latency  time.Duration // of the slowest answer of the batch system
	asked    bool          // the program wants one now
	fails    int           // how many failed since the last one

	preflight bool // the first one is wanted early
	lost      bool // the journal of the last one is incomplete
	lostAgain bool // so was that of the one before, as on a disk that stays full
}

const (
	// most bounds the time spent on writing to one part in most, where no budget does: with an interval that the
	// user has named, after repeated losses of the journal, and between steps.
	most = 20
	// FirstAfter is when the first checkpoint begins at the latest: it measures how long a
	// checkpoint takes.
	FirstAfter = time.Minute
	// Reserve is kept for what follows the last checkpoint: the batch system has to
	// be asked for another run.
	Reserve = 10 * time.Second
	// requeueCalls is how many answers of the batch system a requeue takes. One more precedes the last
	// checkpoint.
	requeueCalls = 2
)

// margin is how long before the end of the run the last checkpoint has to begin:
// twice the duration of the previous checkpoint, as storage is slower at some times.
func (p pace) margin() time.Duration {
	if p.before > 0 {
		return max(p.before, 2*p.extra)
	}
	asking := Reserve + (1+requeueCalls)*p.latency + 2*p.extra
	if p.took == 0 { // not measured yet: a quarter of what is left, if that is little
		return asking + min(FirstAfter, p.left/4)
	}
	return asking + 2*p.took
}

// next returns how long to wait for the next checkpoint, and whether it is the last
// one of the run. It is pure.
func (p pace) next() (wait time.Duration, last bool) {
	end := p.left - p.margin()
	if p.left == system.Unlimited {
		end = system.Unlimited
	}
	interval := p.interval
	if p.took == 0 {
		interval = min(interval, FirstAfter, max(Reserve, p.left/4))
	}
	if p.asked || p.lost && !p.lostAgain {
		interval = 0
	} else if p.lost {
		interval = most * p.took
	}
	wait = max(0, interval-p.since, time.Duration(p.fails)*FirstAfter-p.since)
	if p.preflight {
		wait = min(wait, max(0, time.Duration(p.fails+1)*preflightAfter-p.since))
	}
	// A checkpoint that would end just before the last one has to begin only costs
	// time.
	if wait+2*p.took >= end {
		return max(end, p.again()), true
	}
	return wait, false
}

// again returns how long to wait at least before the last checkpoint.
func (p pace) again() time.Duration {
	if p.fails == 0 {
		return 0
	}
	return max(0, system.TryAgain-p.since)
}

// preflightAfter is when the first checkpoint of Config.Preflight begins: the program should have loaded its
// libraries and opened its files. The pause grows by as much after each transient failure.
const preflightAfter = 2 * time.Second

// life is the mean time until one of so many nodes dies.
func life(nodes int) time.Duration { return cost.NodeLife / time.Duration(max(1, nodes)) }
