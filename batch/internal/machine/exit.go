package machine

import (
	"cmp"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

const (
	// NoticeSpread is how far apart the program and lam may be notified of the end of the run.
	NoticeSpread = 2 * time.Second
	// SignalSpread is how much later than its children lam may get a signal that is sent to all processes.
	SignalSpread = 100 * time.Millisecond
)

// exit is the end of the program, and the search for its cause. The end of a run may signal all of its processes;
// a program that has ended because of that resumes in the next run.
type exit struct {
	Exited
	at, wake time.Duration
	cause    system.Fate // Running: it has ended by itself
	signal   Signal      // the first one after it that could be the cause
	listens  bool        // the batch system knows of no cause, but a signal may still show one

	diesOfTerm bool // when the end of the run became known: an exit code is then the program's own
	disturbed  bool // as in the Answer to the last signal
}

func (x *exit) killed() bool { return x.Status.Signaled() || x.Status.ExitStatus() > 128 }

func (s *State) onExited(e Exited) {
	switch s.phase {
	case cancelling:
		s.end(Discarded, e.Status)
	case running:
		s.phase, s.exit.Exited, s.exit.at = exited, e, s.now
		if k := s.checkpoints.current; k != none {
			s.do(Join{Abort: k != final}) // the last checkpoint ends the program itself
		} else {
			s.examineExit()
		}
	}
}

func (s *State) examineExit() {
	salvage := Salvage{Within: s.left()}
	if salvage.Within != system.Unlimited {
		salvage.Within -= Reserve / 2 // for the request of another run
	}
	switch x := &s.exit; {
	case x.Fault == NodesLost:
		s.do(salvage)
		s.ask(forLoss, Ask{})
	case x.Fault == RecoveryRefused && s.policy.InJob:
		s.do(salvage)
		s.end(Failed, 0)
	case x.Fault != NoFault:
		s.end(Failed, 0)
	case s.queue.Fate == system.Running:
		s.ask(forCause, Ask{})
	case s.Resumes() && x.diesOfTerm && !x.killed(): // just in time
		s.setCause(system.Running)
	default:
		s.setCause(s.queue.Fate)
	}
}

// judgeLoss stops a program that has lost its nodes. A script gets another run even without a checkpoint.
func (s *State) judgeLoss(a Answer) {
	early := a.Answered && a.Outlook.Fate == system.Running
	_, isScript := s.policy.Form.(Script)
	s.phase, s.queue.Fate, s.requeue.worthwhile = stopping, system.Ending, early && isScript
	s.do(Stop{Early: early})
}

func (s *State) findCause(a Answer) {
	x := &s.exit
	outage := !a.Answered && s.queue.answers
	switch {
	case outage && x.signal.Number == 0 && s.now-x.at < system.Patience:
		x.wake = s.now + system.TryAgain
	case a.Answered && a.Outlook.Fate != system.Running:
		s.setCause(a.Outlook.Fate)
	case x.Status.Signal() == unix.SIGKILL: // not by lam: for lack of memory, for example
		s.killedBy = unix.SIGKILL
		s.setCause(system.Ending)
	case x.killed() && s.killedBy != 0, outage && x.Status != 0:
		s.setCause(system.Ending)
	case x.signal.Number != 0:
		s.blameSignal()
	case x.killed(), !a.Answered:
		x.listens, x.wake = true, s.now+NoticeSpread
	default:
		x.listens, x.wake = true, s.now
	}
}

func (s *State) retryCause() {
	if s.exit.listens {
		s.setCause(system.Running)
	} else {
		s.ask(forCause, Ask{})
	}
}

func (s *State) onSignalAfterExit(sig Signal) {
	x := &s.exit
	if sig.FromCaller || sig.ToSteps || !sig.Warns && !Terminates(sig.Number) || x.signal.Number != 0 {
		return
	}
	if x.signal = sig; x.listens {
		s.blameSignal()
	}
}

func (s *State) blameSignal() {
	if sig := s.exit.signal; !sig.Warns {
		s.killedBy = sig.Number
	}
	s.setCause(system.Ending)
}

func (s *State) setCause(cause system.Fate) {
	ask := Ask{Local: true}
	if s.exit.cause = cause; cause != system.Running || s.Resumes() {
		ask.After = SignalSpread
	}
	s.ask(forExit, ask)
}

func (s *State) judgeExit(a Answer) {
	cause, replayed := s.policy.Form.judgeExit(s, a)
	status := s.exit.Status
	switch {
	case cause == system.Cancelled, cause == system.Running && slices.Contains(s.policy.RerunCodes, status.ExitStatus()):
		s.end(Discarded, status)
	case cause == system.Running:
		s.queue.Fate = cmp.Or(s.exit.cause, s.queue.Fate)
		s.phase, s.requeue.worthwhile = finishing, replayed && s.policy.InJob && (s.returns() || !s.atLimit())
		s.do(Finish{Status: status, Replayed: s.requeue.worthwhile})
	default:
		s.queue.Fate = cause
		s.stop(false)
	}
}
