// Package api serves lam and mpirun, in the protocol of internal/control. On every
// node a Proxy takes their requests from the unix socket and passes them to the node
// that leads, where an API answers them: from the replicated state, by commands for
// the log, by verbs for the conductor, and with what the pods of a job write.
//
// The Proxy gets the caller's identity from the kernel, and passes it on in the context
// of the request.
package api
