// Package podconn makes TCP connections between the pods of a job through one port of each node, so that a firewall need
// pass no other.
//
//	host h1                                      host h2
//	supervisor (Peers) ======= connection ====== supervisor (Peers)
//	  | asks, and gets the socket                  ^ is given the socket
//	lamd (Exchange) ---- handshake, port 7949 -- lamd (Exchange)
//
// The daemons have the port and the nodes' certificates, which the owners of jobs must not have. They take no part in a
// connection once it is made, so it outlives them.
//
// A connection names the builds of its two pods, and a pod takes none from a build that its address book lacks. There are
// two kinds:
//
//   - Supervisors ask their daemon for one, and the two daemons authenticate each other.
//   - A program's socket connects to the other daemon itself, if a firewall blocks the port of the listener. Its header has
//     the secret that the listener's pod has told over a connection of the first kind.
//
// Later traffic is not encrypted, as with every other MPI: that would cost 1 s of processor time per GB.
package podconn
