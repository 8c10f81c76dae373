package podapi

import "time"

// PathPreflight takes a POST with a Header, and answers with the obstacles to a checkpoint as a list of
// strings. A pod that is busy with a checkpoint or a recovery answers apierror.NotNow.
const PathPreflight = "/v1/preflight"

// PreflightMax is how long a request to PathPreflight may make no progress, also while it waits for an op under way.
const PreflightMax = 10 * time.Second
