package conduct

import "github.com/lampause/lampause/internal/apierror"

// Failure is why a request failed. Its kind is in the field Code.
//
// Deprecated: Done.Failure and Answer.Failure are errors of the API (docs/api.md).
type Failure = apierror.Error

// FailureKind classes failures by what the conductor does about them.
//
// Deprecated: Use the codes of docs/api.md.
type FailureKind = apierror.Code

// The classes of failures. An Answer may have a more specific code than Refused, such as "busy".
//
// Deprecated: Use the codes of docs/api.md.
const (
	Unreachable   = apierror.Unavailable
	Refused       = apierror.Refused
	RefusedNow    = apierror.NotNow
	FailedForGood = apierror.Impossible
	NoIntactCopy  = apierror.NoCopy
)

// Fence is a pod's arrival, in the field Barrier, at a PMI barrier.
//
// Deprecated: Use Barrier.
type Fence = Barrier

// FenceAnswer answers the arrivals with these tickets.
//
// Deprecated: Use BarrierAnswer.
type FenceAnswer = BarrierAnswer

// PullFences asks a pod for all barriers at which it ever arrived.
//
// Deprecated: Use PullBarriers.
type PullFences = PullBarriers
