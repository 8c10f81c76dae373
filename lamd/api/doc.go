// Package api serves lam and mpirun, in the protocol of internal/api/control. On every node a
// Proxy takes their requests from the unix socket and passes them to the node that leads,
// where an API answers them: it reads the replicated state, proposes commands to the log,
// passes verbs to the conductor, and streams the output of a job's pods.
//
// The Proxy gets the caller's identity from the kernel, and passes it on in the context
// of the request.
package api
