// Package pod holds the ranks of one job on one node. It implements the two processes that run
// beside them: the supervisor (`lamd pod DIR`), and pod-init (`lamd podinit`), which is pid 1 of the
// pod.
//
//	lamd --Starter--> lamd pod DIR        launcher: maps the owner, ends at once
//	                     `-> supervisor   uid 0 of user namespace S
//	                          `-> pod-init    pid 1; user namespace R inside S
//	                               `-> ranks  the owner's uid, one capability
//
// The supervisor does not depend on lamd: it is a session of its own, its
// parent is gone when it starts to work, and lamd finds it again by its socket
// DIR/pod.sock (internal/api/podapi). It is the tracer of the ranks (only during
// an operation), their PMI server, the collector of their output, the keeper
// of the pod's lease. If the supervisor dies, pod-init dies, and the kernel
// kills every process of the pid namespace with it.
//
// # Namespaces
//
// S is made by the launcher with the owner as uid 0; the supervisor stays in
// the pid namespace of the node, and its mounts follow the node's. R is made by the supervisor with
// the owner's own number, and owns the pod's pid, mount, ipc and uts
// namespaces. Nothing here needs root.
//
// # Parts
//
// The supervisor wires the parts together. Each part is a package that imports neither the
// supervisor nor another part (test/policy): its dependencies are passed in, and its tests build
// it alone.
//
//	phase     which op of the leader may run now, and for how long
//	podengine the leader's requests to the engine.Session of the ranks; standbys
//	launch    pod-init and the ranks: start, signals, how they ended
//	stdio     what the ranks write and read
//	hostnet   the pod's addresses, in the network of its host
//	network   the shield over its connections; the watch over the paths to other pods
//	mpi       what is known of the ranks' MPI library
//	lease     whether the ranks may compute
//	record    what is reported of the ranks: events, exits
//	fabric    the socket for the provider of --fabric
//
// This package has the start of a supervisor (start.go, main.go), what each op does to the parts
// (ops.go, extra.go), the handling of their events (events.go), and the protocol (httpapi.go,
// httpoutput.go).
//
// # Goroutines and locks
//
// supervisor.run owns all goroutines in one errgroup. Each part has its own locks, and holds none
// while it calls its dependencies; the one exception is mpi.Events. The supervisor has no lock: ops
// run one at a time, and the fields that other goroutines read are atomic. pod-init is one goroutine
// on one thread, plus a reader of its socket.
//
// # Files in DIR
//
//	spec.json   podapi.PodSpec, written by lamd
//	pod.sock    the supervisor's socket, 0600
//	pod.log     log of supervisor and pod-init
//	exits.json  how ranks ended, replaced atomically
//	void.json   attempts that this pod voided, replaced atomically, durable
//	out/R.F     what rank R wrote to descriptor F
//	stdin       input of rank 0 that may have to be given again
package pod
