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
// The link is made by the supervisor, which owns the pod's network namespace. The
// supervisor's Keeper starts the switch, a separate process, and holds a copy of the link's
// file: when the switch ends or hangs it is replaced within milliseconds, and TCP in the
// pods retransmits what was in flight. If switches keep failing, the supervisor ends, and
// its pod is rebuilt elsewhere instead of hanging. A job whose hosts cannot reach each
// other at the port ends, and mpirun names these hosts.
//
// A carrier is one TCP connection per pair of pods. Both its ends are made by the daemons,
// whose Exchange has the node's port and its identity, and handed to the switches: a socket
// stays in the network namespace in which it was made. So there is one port per host for
// all jobs and users, switches have no secrets, and carriers survive the end of a daemon.
//
// # Who may talk to whom
//
// A frame goes to the pod that the address book lists for its destination. A carrier
// connects two hardware addresses, which contain the incarnations. A switch accepts no
// carrier from a pod that its book does not name. When a new book arrives, the switch cuts
// off the pods that are no longer in it before it answers the supervisor. A pod whose link
// is down is cut off, too.
//
// The daemons authenticate with certificates, but later traffic on the connection is not
// encrypted: only root on the hosts or on the path between them can read it or inject data,
// as with every other MPI. Encryption would cost 1 s of processor time per GB, which the
// ranks need. Do not send secrets this way over a network that others can tap.
//
// # Direct connections
//
// The daemons make and authenticate connections for supervisors in the same way (Keeper.Join).
// These replace the connections of ranks on promotion (process/socket), and bypass the switches.
//
// # What it costs
//
// When ranks poll on every core, each frame takes a core away from one of them, and adds to the
// latency of its message (docs/performance.md). So a frame is as large as it can be,
// nothing is allocated for it, each direction has a thread, and Go's scheduler is notified only of
// system calls that may block: notifying it of all calls cost another 8 us.
package frames
