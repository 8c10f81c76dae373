package podapi

import "time"

// PathPreflight takes a POST with a Header, and answers with the obstacles to a checkpoint as a list of
// strings. A pod that is busy with a checkpoint or a recovery answers apierror.NotNow.
const PathPreflight = "/v1/preflight"

// PreflightMax bounds a request to PathPreflight, including its wait for an op under way.
const PreflightMax = 10 * time.Second
