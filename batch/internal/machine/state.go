package machine

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

// Policy is what stays the same during a run.
type Policy struct {
	Form      Form
	Interval  time.Duration // between checkpoints, at least
	Named     bool          // the user has chosen Interval, so their cost does not extend it
	Margin    time.Duration // the last one begins that long before the end of the run; 0: as measured
	Preflight bool          // the first one is wanted early

	InJob      bool  // a batch system can run the job again
	Cluster    bool  // the program is on several nodes
	Scratch    bool  // its scratch files can be measured
	MustExit   bool  // the job gets another run only if it exits in time
	Transfers  bool  // only a checkpoint that ends the run leaves the machine
	RerunCodes []int // with which a program asks to start again

	TimeLeft time.Duration // of the job's own limit, when the program starts; system.Unlimited for none
	LastRun  bool          // by the job's own limit
	Repeats  bool          // several runs have begun at the same checkpoint as this one
}

// State is that of a run. Times count from the start of its program.
type State struct {
	policy  Policy
	phase   phase
	now     time.Duration
	actions []Action // of this Step

	queue       queue
	checkpoints checkpoints
	backlog     backlog
	exit        exit
	requeue     requeue

	question  question    // that the next Answer belongs to
	signal    Signal      // that is being judged
	killedBy  unix.Signal // ends the program alone, while the run goes on
	suspended bool        // between SIGTSTP and SIGCONT
	warned    bool        // Script.Warning has come
}

type phase int

const (
	running phase = iota
	cancelling
	killing
	exited
	stopping
	finishing
	requeueing
	done
)

// question is why the machine has asked.
type question int

const (
	forTimeLeft question = iota
	forSignal
	forEarlyRequeue
	forCause
	forExit
	forLoss
	forKill
)

// New returns the state before Started.
func New(p Policy) State {
	return State{policy: p, queue: queue{Outlook: system.Outlook{Left: system.Unlimited}}}
}

// Step returns the state after an event at a time, and what is to be done, in order.
func Step(s State, now time.Duration, e Event) (State, []Action) {
	s.now = now
	switch e := e.(type) {
	case Started:
		s.ask(forTimeLeft, Ask{})
	case Tick:
		s.onTick()
	case Requested:
		s.checkpoints.requested = true
	case VacateOrdered:
		s.checkpoints.vacating = true
	case RequeueOrdered:
		s.checkpoints.urgent = true
	case KillOrdered:
		s.kill()
	case JournalLost:
		s.checkpoints.lost = true
	case StepBegan:
		s.onStepBegan()
	case Signal:
		s.onSignal(e)
	case Checkpointed:
		s.onCheckpointed(e)
	case Exited:
		s.onExited(e)
	case Answer:
		s.onAnswer(e)
	case Measured:
		s.onMeasured(e)
	case Stopped:
		s.onStopped(e)
	case Requeued:
		s.onRequeued(e)
	}
	actions := s.actions
	s.actions = nil
	return s, actions
}

func (s *State) do(a ...Action) { s.actions = append(s.actions, a...) }

func (s *State) ask(q question, a Ask) {
	s.question = q
	s.do(a)
}

func (s *State) end(o Outcome, status unix.WaitStatus) {
	s.phase = done
	s.do(End{o, status})
}

func (s *State) onTick() {
	switch s.phase {
	case running:
		s.advanceSchedule()
	case exited:
		s.retryCause()
	case requeueing:
		s.requestRun()
	}
}

func (s *State) onAnswer(a Answer) {
	switch s.question {
	case forTimeLeft:
		s.refreshOutlook(a)
	case forSignal:
		s.learn(a)
		s.exit.disturbed = a.Disturbed
		s.policy.Form.judgeSignal(s, s.signal, a)
	case forEarlyRequeue:
		if a.Progress {
			s.do(Requeue{})
		}
	case forCause:
		s.findCause(a)
	case forExit:
		s.judgeExit(a)
	case forLoss:
		s.judgeLoss(a)
	case forKill:
		s.judgeKill(a)
	}
}

// Wait returns the time until the next Tick; system.Unlimited for none.
func (s State) Wait(now time.Duration) time.Duration {
	s.now = now
	switch s.phase {
	case running:
		return s.untilDue()
	case exited:
		return max(0, s.exit.wake-now)
	case requeueing:
		return max(0, s.requeue.wake-now)
	}
	return system.Unlimited
}

// Computing reports whether the program runs and no checkpoint is under way.
func (s State) Computing() bool { return s.phase == running && s.checkpoints.current == none }

// Suspended reports whether the job is being suspended. Nothing would continue a program that is checkpointed then.
func (s State) Suspended() bool { return s.suspended }

// Resumes reports whether the run is known to end, and another is to follow.
func (s State) Resumes() bool {
	return s.queue.Fate == system.Ending || s.queue.Fate == system.Returning
}

// Interrupted reports whether something else than lam's own schedule ends the run.
func (s State) Interrupted() bool { return s.queue.Fate != system.Running || s.checkpoints.urgent }

// Slack returns how long other work may take without putting the next run at risk.
func (s State) Slack(now time.Duration) time.Duration {
	s.now = now
	return s.left() - s.requeueTime()
}
