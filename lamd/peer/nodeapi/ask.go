package nodeapi

import (
	"encoding/json"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Kind says what a node is asked for, and so what the body is.
type Kind string

// The kinds, and what is answered.
const (
	Phase    Kind = "phase"  // podapi.PhaseRequest -> podapi.PhaseReply
	Start    Kind = "start"  // podapi.PodSpec
	Kill     Kind = "kill"   // KillRequest
	Copy     Kind = "copy"   // CopyRequest -> CopyReply
	Seal     Kind = "seal"   // SealRequest
	Barriers Kind = "fences" // nothing -> []podapi.Barrier
	CPU      Kind = "cpu"    // nothing -> time.Duration
	Met      Kind = "met"    // Exchange
)

// Ask is a request to one node, among requests to many.
type Ask struct {
	Ref     uint64 // distinguishes it from the others
	Node    job.NodeID
	Pod     job.PodID // the pod concerned; Phase, Barriers and Met use its number
	Kind    Kind
	Step    string // of a Phase: its op. Asks that travel together have the same
	Body    any
	Timeout time.Duration
}

// Done is the outcome of an Ask.
type Done struct {
	Ref     uint64          `json:"ref"`
	Reply   json.RawMessage `json:"reply,omitempty"`   // empty after a failure, except for a Phase
	Failure *apierror.Error `json:"failure,omitempty"` // why it was not carried out
}

// Err returns d.Failure as an error, nil if d.Failure is nil.
func (d Done) Err() error {
	if d.Failure == nil {
		return nil
	}
	return d.Failure
}
