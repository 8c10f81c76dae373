// Package lamd is the node daemon. It connects its parts with each other, with membership
// and with the scheduler. No part imports this package or another part.
//
//	api     serves lam and mpirun
//	images  the images that this node holds
//	leader  what this node does while it leads (lead); joining and leaving (member); who leads (quorum)
//	node    the pods of this node, its health and its metrics
//	pod     the supervisor of a pod, which is a process of its own
//	boot    starts and keeps the daemons, on hosts or in this machine
//
// What daemons and pods say to those of other nodes is in peer.
//
// Every daemon runs membership, a raft member or a mere follower of one, an HTTP server
// on the node's address (other daemons), one on a unix socket (lam and mpirun), and all
// parts.
package lamd
