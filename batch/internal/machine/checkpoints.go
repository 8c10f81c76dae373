package machine

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/cost"
)

// overtime is how long a failing checkpoint is tried again beyond the job's own limit.
const overtime = time.Minute

// kind is why a checkpoint is taken.
type kind int

const (
	none kind = iota
	periodic
	requested
	betweenSteps
	final
)

// checkpoints are those of a run.
type checkpoints struct {
	current kind
	began   time.Duration // the latest one of the schedule
	extra   time.Duration // when the latest one between steps began
	took    time.Duration // the latest one of the schedule that succeeded
	count   int           // that succeeded
	fails   int           // in a row

	account   cost.Account
	extraCost time.Duration // of the latest one between steps
	nodes     int           // as in Checkpointed

	requested bool // by the program
	lost      bool // the journal of the newest one is incomplete
	afterLoss bool // the newest one has followed such a loss
	urgent    bool // the last one is to begin at once
	vacating  bool // likewise, by VacateOrdered
	slow      bool // the user was told that they outlast the grace time
}

// untilDue returns the time until advanceSchedule has something to do.
func (s *State) untilDue() time.Duration {
	if s.checkpoints.current == none {
		wait, _ := s.next()
		return min(wait, s.untilMeasuring())
	}
	if s.requeue.granted || s.left() == system.Unlimited {
		return system.Unlimited
	}
	return max(system.TryAgain, s.left()-s.requeueTime())
}

// advanceSchedule begins the checkpoint that is due. When one takes too long, it secures the next run.
func (s *State) advanceSchedule() {
	c := &s.checkpoints
	wait, last := s.next()
	switch {
	case s.outOfTime():
		s.stop(true)
	case c.current != none && c.current != final && s.outdated(true):
		s.ask(forTimeLeft, Ask{})
	case c.current != none:
		s.requeueEarly()
	case wait > 0 && s.untilMeasuring() == 0:
		s.do(Measure{})
	case s.outdated(last):
		s.ask(forTimeLeft, Ask{})
	case last && s.isLate() && s.requeue.attempt <= c.fails && s.mayRequeueEarly():
		s.requeue.attempt = c.fails + 1
		s.requeueEarly()
	case last:
		s.begin(final)
	case c.requested:
		s.begin(requested)
	default:
		s.begin(periodic)
	}
}

// isLate reports whether the run may be killed before a checkpoint that begins now has succeeded.
func (s *State) isLate() bool {
	return (s.queue.Fate == system.Ending || s.checkpoints.fails > 0) && s.left() < s.requeueTime()
}

// outOfTime reports whether the last checkpoint has to be given up for an earlier one.
func (s *State) outOfTime() bool {
	c, p := &s.checkpoints, &s.policy
	if c.current == none && c.fails > 0 && s.now-overtime > p.TimeLeft {
		return true
	}
	delayed := c.current != none || c.fails > 0
	hasEarlier := c.count > 0 && !p.Transfers
	return p.MustExit && delayed && hasEarlier && s.queue.Fate == system.Running && s.left() <= s.requeueTime()
}

func (s *State) begin(k kind) {
	c := &s.checkpoints
	if c.current = k; k == betweenSteps {
		c.extra = s.now
	} else {
		c.began, c.requested = s.now, false
	}
	s.do(Checkpoint{Last: k == final})
}

// interval returns the time from the start of the latest checkpoint of the schedule to that of the next.
func (s *State) interval() time.Duration {
	c := &s.checkpoints
	if s.policy.Named {
		return max(s.policy.Interval, most*c.took)
	}
	return c.account.Interval(s.policy.Interval, life(c.nodes))
}

// next says when the next checkpoint begins, and whether it is the last.
func (s *State) next() (wait time.Duration, last bool) {
	c := &s.checkpoints
	p := pace{
		interval: s.interval(), before: s.policy.Margin, left: s.left(), since: s.now - c.began, took: c.took,
		asked: c.requested, fails: c.fails, latency: s.queue.latency, preflight: s.policy.Preflight && c.count == 0, extra: s.extraTime(),
		lost: c.lost, lostAgain: c.lost && c.afterLoss,
	}
	if c.urgent || c.vacating {
		return p.again(), true
	}
	wait, last = p.next()
	switch {
	case !s.policy.MustExit || s.queue.Fate != system.Running:
	case last && p.before == 0: // limits may be shorter than the margin: leave half of the run for computing
		wait = max(wait, (p.left-s.now)/2)
	case s.policy.Transfers && !last && !p.preflight:
		if last = true; !p.asked {
			wait = max(wait, min(p.interval-s.now, p.left-p.margin()))
		}
	}
	if own := s.policy.TimeLeft - s.now; own <= wait {
		return max(own, p.again()), true
	}
	return wait, last
}

// onStepBegan begins an extra checkpoint, unless another is near. Between steps a script is small, so this
// one does not change the estimate of how long the last one takes. Such checkpoints get half of the budget at most.
func (s *State) onStepBegan() {
	c := &s.checkpoints
	next, _ := s.next()
	paid := s.policy.Named || s.now-c.extra >= 2*cost.Payback*c.extraCost
	if s.Computing() && paid && min(next, s.now-c.began, s.now-c.extra) >= max(FirstAfter, most*c.took) {
		s.begin(betweenSteps)
	}
}

func (s *State) onCheckpointed(e Checkpointed) {
	ended := s.checkpoints.current == final && !e.Failed
	s.record(e)
	switch {
	case s.phase == killing:
		s.kill()
	case s.phase == cancelling && ended: // that exit is not reported
		s.end(Discarded, unix.WaitStatus(unix.SIGTERM))
	case s.phase == cancelling:
		s.policy.Form.terminate(s)
	case s.phase == stopping, ended:
		s.stop(false)
	case s.phase == exited:
		s.examineExit()
	case e.Disturbed && s.Resumes():
		s.stop(false)
	case e.Fatal:
		s.end(Unfit, 0)
	}
}

func (s *State) record(e Checkpointed) {
	c := &s.checkpoints
	k := c.current
	if c.current = none; e.Failed {
		if !e.Aborted {
			c.fails++
		}
		c.requested, c.vacating = c.requested || k == requested, c.vacating && (k != final || e.Aborted)
		return
	}
	if c.count++; k != betweenSteps {
		c.fails, c.took, c.nodes, c.account = 0, e.Took, e.Nodes, c.account.Charge(c.began, e.Cost)
	} else {
		c.extraCost, c.account = e.Cost, c.account.Add(e.Cost)
	}
	c.lost, c.afterLoss = false, c.lost
	s.backlog.saved(e)
	if g := s.queue.Grace; k != final && g > 0 && c.took > g && !c.slow {
		c.slow = true
		s.do(Say{Text: fmt.Sprintf("a checkpoint takes %v, and whoever preempts the job gives it %v: then it goes on from the last one before, at most %v earlier",
			c.took.Round(time.Second), g, s.interval().Round(time.Second))})
	}
}
