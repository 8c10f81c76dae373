package machine

import (
	"cmp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

// Form is what the program is to its job: Script or Call.
type Form interface {
	// receive passes a signal on, or asks what judgeSignal needs to know.
	receive(s *State, sig Signal)
	judgeSignal(s *State, sig Signal, a Answer)
	// terminate sends SIGTERM where the batch system would.
	terminate(s *State)
	// judgeExit corrects the cause of an exit, which is Running for the program's own end. It also reports whether
	// that end has to be left for another run.
	judgeExit(s *State, a Answer) (cause system.Fate, replayed bool)
}

// Terminates reports whether s asks all processes of a machine or a session to end.
func Terminates(s unix.Signal) bool { return s == unix.SIGTERM || s == unix.SIGHUP }

func (s *State) onSignal(sig Signal) {
	switch no := sig.Number; {
	case no == 0:
	case s.phase == exited:
		s.onSignalAfterExit(sig)
	case s.phase != running:
	case no == unix.SIGCONT, no == unix.SIGTSTP: // SIGCONT also precedes every other signal of Slurm
		s.suspended = no == unix.SIGTSTP && (!s.policy.Cluster || s.policy.MustExit) // Slurm suspends a cluster itself
		s.do(Forward{Signal: no})
	default:
		s.signal = sig
		s.policy.Form.receive(s, sig)
	}
}

// cancel ends the program as the batch system does.
func (s *State) cancel() {
	if s.phase = cancelling; s.checkpoints.current != none {
		s.do(Join{Abort: true})
	} else {
		s.policy.Form.terminate(s)
	}
}

// kill ends the program without a warning, once no checkpoint is under way.
func (s *State) kill() {
	if s.phase = killing; s.checkpoints.current != none {
		s.do(Join{Abort: true})
	} else {
		s.end(Discarded, unix.WaitStatus(unix.SIGKILL))
	}
}

// Script is a whole batch script. It gets every signal, except those that announce the end of a run.
type Script struct {
	Warning unix.Signal // that comes before the time limit, and that it is spared; 0 for none
	Before  time.Duration
}

func (Script) receive(s *State, sig Signal) { s.ask(forSignal, Ask{Signal: sig.Number}) }

func (f Script) judgeSignal(s *State, sig Signal, a Answer) {
	if sig.Warns || !a.Answered && Terminates(sig.Number) {
		s.expectEnd(a)
	}
	switch fate := s.queue.Fate; {
	case fate == system.Cancelled, fate != system.Running && a.SelfRequeued:
		s.cancel()
	case a.Disturbed: // it runs its traps, or goes on after a killed command
		s.stop(false)
	case fate == system.Running && !f.withholds(s, sig.Number):
		s.do(Forward{Signal: sig.Number, ToSteps: sig.ToSteps})
	}
}

// withholds reports whether sig is the warning before the time limit, and the script does not need it. Scripts
// take it for their end, and this one continues in the next run.
func (f Script) withholds(s *State, sig unix.Signal) bool {
	const early = time.Minute // Source: --signal in sbatch(1)
	if sig != f.Warning || s.warned || s.left() > f.Before+early {
		return false
	}
	if s.warned = true; s.checkpoints.fails > 0 { // its own precautions may be all it has
		return false
	}
	s.do(Say{Info: true, Text: unix.SignalName(sig) + " before the time limit is not passed on, as the script will continue in the next run; --lam-pass-warning changes that"})
	return true
}

func (Script) terminate(s *State) {
	if !s.exit.disturbed { // otherwise its traps would run twice
		s.do(Forward{Signal: unix.SIGTERM}, Forward{Signal: unix.SIGTERM, ToSteps: true})
	}
	s.do(NoteCancel{})
}

func (Script) judgeExit(s *State, a Answer) (system.Fate, bool) {
	x := &s.exit
	replayed := x.cause != system.Running || s.returns()
	switch {
	case x.cause == system.Cancelled, a.SelfRequeued:
		return system.Cancelled, false
	case a.Disturbed, replayed && x.Status != 0: // the latter fails again in the next run, and keeps its checkpoint
		return cmp.Or(x.cause, s.queue.Fate, system.Ending), false
	case !s.policy.Cluster && x.Status == 0: // just in time
		return system.Running, replayed
	}
	return x.cause, replayed
}

// Call is one command of a script, or one outside of any job. It gets the signals of a terminal. Unless the run is
// about to end, it also gets those of its script, and those that it handles.
type Call struct{}

func (Call) receive(s *State, sig Signal) {
	switch sig.Number {
	case unix.SIGWINCH, unix.SIGINT, unix.SIGQUIT:
		s.do(Forward{Signal: sig.Number})
	default:
		s.ask(forSignal, Ask{Signal: sig.Number, Local: sig.Warns && !s.policy.MustExit})
	}
}

func (Call) judgeSignal(s *State, sig Signal, a Answer) {
	if a.CallerStopped && !sig.Warns { // which looks like a cancellation
		s.queue.Fate = system.Running
	}
	if sig.Warns || a.CallerStopped || !a.Answered && Terminates(sig.Number) && s.queue.Fate == system.Running {
		s.expectEnd(a)
	}
	switch {
	case s.queue.Fate == system.Cancelled:
		s.cancel()
	case s.Resumes() && a.Disturbed:
		s.stop(false)
	case s.Resumes(): // the schedule takes the last checkpoint
	case sig.FromCaller, a.Catches:
		s.do(Forward{Signal: sig.Number})
	case Terminates(sig.Number): // only this program is ended, or the whole node: store it first
		s.killedBy, s.checkpoints.urgent = sig.Number, true
	}
}

func (Call) terminate(s *State) { s.do(Forward{Signal: unix.SIGTERM}, NoteCancel{}) }

// judgeExit has the job requeued if no time is left for the rest of the script.
func (Call) judgeExit(s *State, a Answer) (system.Fate, bool) {
	if a.Disturbed && s.Resumes() {
		return cmp.Or(s.exit.cause, s.queue.Fate), false
	}
	return s.exit.cause, s.Resumes() || s.returns()
}
