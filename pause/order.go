package pause

import "github.com/lampause/lampause/internal/api/podapi"

// Phase is the state of the ranks of a pod.
type Phase string

// The phases. In all but Running the ranks are frozen.
const (
	Running    Phase = "running"
	FrozenAt   Phase = "frozen"      // a checkpoint has begun
	Sent       Phase = "sent"        // send queues are captured
	Captured   Phase = "captured"    // everything is captured
	Torn       Phase = "torn"        // connections were left half-way (socket.ErrTorn): only a recovery follows
	Stopped    Phase = "stopped"     // a recovery has begun
	RolledBack Phase = "rolled-back" // restored, waiting for the release
)

// Stalled reports whether the ranks are frozen for a checkpoint, and may resume if it is abandoned.
func (p Phase) Stalled() bool { return p == FrozenAt || p == Sent || p == Captured }

// Progress is the stage that the image of the tentative epoch has reached.
type Progress int

// The stages of an image.
const (
	NoEpoch   Progress = iota // no epoch is tentative
	Unwritten                 // it is in memory only
	Durable                   // it is written, so the log may have committed it
)

// opAdopt is the event of a pod whose ranks migrate/ rebuilt.
const opAdopt podapi.Op = "adopt"

// Position is where a pod is in the order of steps.
type Position struct {
	Phase Phase
	Image Progress
}

// After returns the position that a step leads to, and whether the step is legal here. It is the only
// definition of the order of steps. A Pod follows it, and so does a supervisor, which must refuse a
// step before any of its components acts on it.
func (at Position) After(op podapi.Op) (next Position, ok bool) {
	switch op {
	case podapi.OpFreeze:
		return Position{FrozenAt, Unwritten}, at.Phase == Running
	case podapi.OpCaptureSend:
		return Position{Sent, at.Image}, at.Phase == FrozenAt
	case podapi.OpCaptureRecv:
		return Position{Captured, at.Image}, at.Phase == Sent
	case podapi.OpResume:
		return Position{Running, at.Image}, at.Phase == Captured
	case podapi.OpWrite:
		captured := at.Phase != FrozenAt && at.Phase != Sent && at.Phase != Torn
		return Position{at.Phase, Durable}, at.Image == Unwritten && captured
	case podapi.OpCommit:
		return Position{at.Phase, NoEpoch}, at.Image == Durable
	case podapi.OpAbandon:
		if at.Phase.Stalled() {
			return Position{Running, NoEpoch}, true
		}
		return Position{at.Phase, NoEpoch}, true
	case podapi.OpStop: // it interrupts a checkpoint, and the ranks stay frozen
		if at.Phase.Stalled() || at.Phase == Torn {
			return Position{Stopped, NoEpoch}, true
		}
		return Position{Stopped, at.Image}, true
	case podapi.OpRollback:
		return Position{RolledBack, NoEpoch}, at.Phase == Stopped
	case podapi.OpRelease:
		return Position{Running, at.Image}, at.Phase == RolledBack
	case opAdopt:
		return at, at == Position{Running, NoEpoch}
	}
	return at, false
}
