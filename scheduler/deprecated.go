package scheduler

import (
	"errors"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/job"
)

// Refusal is why a command was refused.
//
// Deprecated: Read Action.Refusal, which Step and Apply return.
type Refusal = apierror.Error

// RefusalCode classes refusals.
//
// Deprecated: Compare Action.Refusal.Code with the codes of docs/api.md.
type RefusalCode = apierror.Code

// The classes of refusals.
//
// Deprecated: Use the codes of docs/api.md, of which there are more.
const (
	BadCommand = apierror.Malformed
	NoSuch     = apierror.NoSuch
	StaleBoot  = apierror.StaleBoot
	NoRoom     = apierror.NoRoom
	Stale      = apierror.Stale
	Busy       = apierror.Busy
	Broken     = apierror.Internal
)

// AsRefusal returns the Refusal in err's chain, nil when there is none.
//
// Deprecated: Read Action.Refusal, which Step and Apply return.
func AsRefusal(err error) *Refusal {
	r, _ := errors.AsType[*Refusal](err)
	return r
}

// OpenEpoch is a checkpoint under way.
//
// Deprecated: Use TentativeEpoch.
type OpenEpoch = TentativeEpoch

// Book returns the address book of all pods, without the addresses of their hosts.
//
// Deprecated: Use State.Book.
func (j *Job) Book() []job.PodAddress { return new(State).Book(j) }

// PodsOn returns the pods that should be on a boot of a node, by job. Of a job with several
// pods there, it returns the last.
//
// Deprecated: Read Job.Pods, as the pods of a job may share a node.
func (s *State) PodsOn(node job.NodeID, boot job.Boot) map[job.ID]Pod {
	out := map[job.ID]Pod{}
	for id, j := range s.Jobs {
		for _, p := range j.Pods {
			if !j.State.Final() && p.Node == node && p.Boot == boot {
				out[id] = p
			}
		}
	}
	return out
}
