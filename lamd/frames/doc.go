// Package frames is the network of pods for a user who may not change that of the
// hosts: a switch in user space carries the frames of each pod to the others.
//
//	host h1                                              host h2
//	ranks                                                ranks
//	  | TCP, as on any network                             |
//	eth0 (TAP, nodelink.MakeTap)                         eth0
//	  | frames                                             |
//	lamd switch ================ carrier ================ lamd switch
//	  ^ orders, descriptors       (TCP)                    ^
//	supervisor (Keeper)                                  supervisor
//	  |                                                    |
//	lamd (Exchange) ------ handshake, port 7949 ------- lamd (Exchange)
//
// # Who does what
//
// The link is made by the supervisor, which owns the pod's network namespace. Its
// Keeper starts the switch, a process of its own, and holds a copy of the link's file:
// when the switch ends or hangs there is another one in milliseconds, and TCP in the
// pods sends again what was on its way. If switches keep failing, the supervisor ends,
// and its pod is rebuilt elsewhere instead of hanging. A job whose hosts cannot reach
// each other at the port ends, and mpirun names these hosts.
//
// A carrier is one TCP connection per pair of pods. Both its ends are made by the
// daemons, whose Exchange has the node's port and its identity, and handed to the
// switches: a socket stays in the network namespace in which it was made. So there is
// one port per host for all jobs and users, switches have no secrets, and a daemon that
// ends takes no carrier with it.
//
// # Who may talk to whom
//
// A frame goes to the pod that has its destination in the address book. A carrier is
// between two hardware addresses, which have the incarnations in them: a switch takes
// none from a pod that its book does not name, and when a new book comes it cuts those
// off that are not in it any more, before the supervisor's answer. A pod whose link is
// down is cut off, too.
//
// The daemons prove with certificates who they are, and what follows on the same
// connection is not encrypted: nobody but root on the hosts or on the way between them
// can read it or put anything into it, as with every other MPI. Encryption would cost
// 1 s of processor time per GB, which the ranks need. Do not send secrets this way over a
// network that others can tap.
//
// # Direct connections
//
// The daemons make and prove connections for supervisors in the same way (Keeper.Join), which
// become those of ranks when these are promoted (internal/stream). No switch is on their way.
//
// # What it costs
//
// A message takes some 30 us more than between the hosts when ranks poll on every core,
// and a GB 1.2 s of processor time (docs/measurements.md). So a frame is as large as it
// can be, nothing is allocated for it, each direction has a thread, and Go's scheduler
// is told only of calls that may wait: telling it of all cost another 8 us.
package frames
