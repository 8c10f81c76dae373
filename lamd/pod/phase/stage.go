package phase

import (
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/pause"
)

// stage is where a pod is in an attempt of the leader: the position after the steps that were
// answered, plus state that pause does not know. The engine may be further ahead, as an op can fail
// in another part of the supervisor.
type stage struct {
	pause.Position
	prepared bool // the ranks run, and some programs wait for the checkpoint
	still    bool // the ranks stand at the epoch of a move, although they were resumed
	ranks    condition
}

// condition says whether a pod has its ranks.
type condition int

const (
	whole   condition = iota
	unbuilt           // the pod was built for a restore, which is yet to come
	broken            // a rollback or restore failed half-way: only a new recovery or the end of the pod follows
)

// idle is the stage of a pod in which no attempt is under way.
func idle() stage { return stage{Position: pause.Position{Phase: pause.Running}} }

// without is the stage of a pod that has no ranks which could go on.
func without(why condition) stage {
	return stage{Position: pause.Position{Phase: pause.Stopped}, ranks: why}
}

// String names a stage as podapi.Status does.
func (s stage) String() string {
	switch {
	case s.ranks == unbuilt:
		return "building"
	case s.ranks == broken:
		return "broken"
	case s.still, s.Phase.Stalled():
		return "frozen"
	case s.Phase == pause.Stopped:
		return "stopped"
	case s.Phase == pause.RolledBack:
		return "rebuilt"
	}
	return "running"
}

// stalled reports whether the ranks are frozen for a checkpoint, or some programs wait for one, with
// a deadline.
func (s stage) stalled() bool { return s.prepared || s.still || s.Phase.Stalled() }

// recovering reports whether the ranks are frozen for a recovery. They never go on by themselves
// then.
func (s stage) recovering() bool { return s.Phase == pause.Stopped || s.Phase == pause.RolledBack }

// rebuildable reports whether the ranks may be built from an image.
func (s stage) rebuildable() bool { return s.ranks != whole || s.Phase == pause.RolledBack }

// permits reports whether a step may be done. pause also allows write and commit while the ranks are
// frozen, for `lam proc`. A leader may not do that, because its stall has a deadline.
func (s stage) permits(op podapi.Op) bool {
	if (op == podapi.OpWrite || op == podapi.OpCommit) && s.Phase != pause.Running {
		return false
	}
	if op == podapi.OpCommit && s.still {
		return false
	}
	_, ok := s.After(op)
	return ok && s.ranks == whole
}

// after is the stage after an op that was permitted and succeeded.
func (s stage) after(op podapi.Op) stage {
	switch op {
	case podapi.OpPrepare:
		s.prepared = true
		return s
	case podapi.OpPair, podapi.OpLoad, podapi.OpInputs, podapi.OpFiles:
		return s
	case podapi.OpRestore: // it ends where a rollback does
		op = podapi.OpRollback
	}
	next, _ := s.After(op)
	return stage{Position: next}
}

// failed is the stage after an op that did not succeed. A failed prepare, freeze or stop left the
// ranks as they were. After a failed capture they stay frozen until the leader abandons the attempt
// or the deadline passes.
func (s stage) failed(op podapi.Op) stage {
	switch op {
	case podapi.OpPrepare, podapi.OpFreeze:
		return idle()
	case podapi.OpRollback, podapi.OpRestore:
		return without(broken)
	}
	return s
}
