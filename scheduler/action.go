package scheduler

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// ActionKind is what an Action is about.
type ActionKind string

// The kinds.
const (
	ActRefuse ActionKind = "refuse" // the command changed nothing; Refusal says why
	ActEvent  ActionKind = "event"  // Event happened
	ActView   ActionKind = "view"   // the members changed; State.View is their new number
	ActJob    ActionKind = "job"    // the record of Job changed
	ActDrop   ActionKind = "drop"   // Node may delete the files of Epoch of Job; 0 = all of the job
)

// Action is a consequence of a command. Actions are listed in the order in which they occur, and every node
// that applies the log sees the same ones.
type Action struct {
	Kind    ActionKind      `json:"kind"`
	Job     job.ID          `json:"job,omitempty"`
	Node    job.NodeID      `json:"node,omitempty"`
	Epoch   job.Epoch       `json:"epoch,omitempty"`
	Event   *Event          `json:"event,omitempty"`
	Refusal *apierror.Error `json:"refusal,omitempty"`
}
