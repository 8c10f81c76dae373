package pause

import (
	"fmt"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// State is the pure state of a pod: which epochs it keeps and which phase it is in.
type State struct {
	Phase     Phase
	Committed job.Epoch // newest epoch seen committed, or adopted; 0 for none
	Tentative job.Epoch // epoch being captured, or captured and not committed; 0 for none
	Written   bool      // the tentative epoch's image is durable
	Last      job.Epoch // highest epoch ever begun: numbers are not used again
	At        job.Epoch // in RolledBack: the epoch
}

// Event is a requested step. Epoch matters only for the ops that have one.
type Event struct {
	Op    podapi.Op
	Epoch job.Epoch
}

// Action is what the driver has to do, in order.
type Action string

// The actions.
const (
	ActFreeze        Action = "freeze"
	ActThaw          Action = "thaw"
	ActCaptureSend   Action = "capture-send"
	ActCaptureRecv   Action = "capture-recv"
	ActWrite         Action = "write"
	ActRollback      Action = "rollback"
	ActRelease       Action = "release"
	ActAdopt         Action = "adopt"
	ActDropTentative Action = "drop-tentative" // forget what is kept of the tentative epoch
	ActCommit        Action = "commit"         // the tentative epoch becomes the committed epoch, the older one is dropped
)

// step returns the next state and the actions for an event. It is pure. No actions and no error mean
// that the step was already done. The new state takes effect once the actions have succeeded.
//
// Expected errors: ErrOrder, ErrUnknownEpoch.
func step(s State, e Event) (State, []Action, error) {
	to, ok := s.position().After(e.Op)
	switch {
	case s.done(e, s.Phase == to.Phase):
		return s, nil, nil
	case ok && s.fits(e):
		return s.after(e, to), s.actions(e, to), nil
	case e.Op == podapi.OpCommit:
		return s, nil, fmt.Errorf("commit of epoch %d: %w", e.Epoch, ErrUnknownEpoch)
	case e.Op == podapi.OpRollback && ok:
		return s, nil, fmt.Errorf("rollback to epoch %d: %w", e.Epoch, ErrUnknownEpoch)
	}
	return s, nil, outOfOrder(s, e)
}

// position is the state without the numbers of its epochs.
func (s State) position() Position {
	switch {
	case s.Written:
		return Position{s.Phase, Durable}
	case s.Tentative != 0:
		return Position{s.Phase, Unwritten}
	}
	return Position{s.Phase, NoEpoch}
}

// done reports whether nothing is left to do for an event. there says that the pod is in
// the phase to which the event leads.
func (s State) done(e Event, there bool) bool {
	switch e.Op {
	case podapi.OpFreeze:
		return there && e.Epoch == s.Tentative
	case podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpStop:
		return there && s.fits(e)
	case podapi.OpWrite:
		return s.Written && s.fits(e) && s.Phase != Torn
	case podapi.OpCommit:
		return e.Epoch == s.Committed
	case podapi.OpAbandon:
		return e.Epoch != s.Committed && e.Epoch != s.Tentative
	case podapi.OpRollback, podapi.OpRelease:
		return there && e.Epoch == s.At && s.At != 0
	}
	return false
}

// fits reports whether the event names an epoch that is valid for its step.
func (s State) fits(e Event) bool {
	switch e.Op {
	case podapi.OpFreeze:
		return e.Epoch > s.Last
	case podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpWrite, podapi.OpCommit:
		return e.Epoch == s.Tentative
	case podapi.OpResume: // a held epoch is written and committed first
		return e.Epoch == s.Tentative || e.Epoch == s.Committed && s.Tentative == 0
	case podapi.OpAbandon:
		return e.Epoch != s.Committed
	case podapi.OpRollback:
		return e.Epoch != 0 && (e.Epoch == s.Committed || s.commits(e))
	}
	return true
}

// commits reports whether the event makes the tentative epoch the committed one. A rollback
// to it does: the log has committed it, and this pod was not told.
func (s State) commits(e Event) bool {
	return (e.Op == podapi.OpCommit || e.Op == podapi.OpRollback) && s.Written && e.Epoch == s.Tentative
}

// after returns the state after a step that leads to a position.
func (s State) after(e Event, to Position) State {
	if s.commits(e) {
		s.Committed = e.Epoch
	}
	switch e.Op {
	case podapi.OpFreeze:
		s.Tentative, s.Last = e.Epoch, e.Epoch
	case podapi.OpRollback:
		s.At = e.Epoch
	case opAdopt:
		s.Committed, s.Last = e.Epoch, max(s.Last, e.Epoch)
	}
	if to.Image == NoEpoch {
		s.Tentative = 0
	}
	s.Phase, s.Written = to.Phase, to.Image == Durable
	return s
}

// actions lists what has to be done for a step that leads to a position.
func (s State) actions(e Event, to Position) []Action {
	var before []Action // what becomes of the tentative epoch
	if s.commits(e) {
		before = []Action{ActCommit}
	} else if s.Tentative != 0 {
		before = []Action{ActDropTentative}
	}
	switch e.Op {
	case podapi.OpFreeze:
		return append(before, ActFreeze)
	case podapi.OpCommit:
		return before
	case podapi.OpRollback:
		return append(before, ActRollback)
	case podapi.OpAbandon:
		if to.Phase != s.Phase {
			return []Action{ActThaw, ActDropTentative}
		}
		return []Action{ActDropTentative}
	case podapi.OpStop:
		switch s.Phase {
		case Running:
			return []Action{ActFreeze}
		case RolledBack:
			return nil // frozen already
		}
		return []Action{ActDropTentative}
	}
	return []Action{map[podapi.Op]Action{
		podapi.OpCaptureSend: ActCaptureSend, podapi.OpCaptureRecv: ActCaptureRecv, podapi.OpResume: ActThaw, podapi.OpWrite: ActWrite,
		podapi.OpRelease: ActRelease, opAdopt: ActAdopt,
	}[e.Op]}
}

func outOfOrder(s State, e Event) error {
	return fmt.Errorf("%s of epoch %d in phase %s (committed %d, tentative %d): %w",
		e.Op, e.Epoch, s.Phase, s.Committed, s.Tentative, ErrOrder)
}
