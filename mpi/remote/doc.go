// Package remote runs commands on the hosts of a job, as ssh does between machines.
//
// The hosts of a job are its pods. A launcher such as Open MPI's mpirun runs in the
// first of them and starts its daemons on the others through this package, unmodified:
//
//	pod 0                                         pod 1
//	keeper --> launcher --> ssh lam-j7-p1 orted   keeper --> orted --> rank 1
//	                         |                      |
//	                         `-------- TCP ---------'
//
// Keep is the body of a pod's keeper: it serves the other pods, and in the first one
// it runs the launcher. Run is the other end, which programs know as ssh and rsh.
//
// Keepers and all that they start are ordinary processes of the job: a checkpoint captures them with their
// connections, transparently to this package. So there are no timeouts
// and no keepalive: a host that does not answer is being replaced.
//
// Only the hosts of the job are served. Their addresses identify them, as a pod accepts only the connections of
// its job (lamd/pod/hostnet).
package remote
