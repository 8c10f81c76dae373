// Package lamd is the node daemon. It connects its parts with each other, with membership
// and with the scheduler. No part imports this package or another part.
//
//	api      serves lam and mpirun
//	images   the images that this node holds
//	lead     what this node does while it leads
//	member   joins the cluster and leaves it; carries what gossip says
//	node     the pods of this node
//	quorum   who leads, and what is lacking when nobody does
//	relay    asking many nodes at once
//
// What daemons say to each other is in nodeapi.
//
// Every daemon runs membership, a raft member or a mere follower of one, an HTTP server
// on the node's address (other daemons), one on a unix socket (lam and mpirun), and all
// parts.
package lamd
