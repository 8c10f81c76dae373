// Package gate lets the nodes of a local cluster, which have a network of their own, reach what their machine reaches:
// licence servers, databases, name servers, the internet. Below, "pod" is the network namespace of such a node.
//
//	node's network                               machine's network
//	rank == TCP ==> out0 (TUN) -- packets --> lamd gate == TCP ==> 192.0.2.7:27000
//	                door (port 1) <- packets --'  |
//	                  `======== TCP ==============' (one copy each way)
//
// The nodes' own network takes precedence: an outside host with an address in its range cannot be reached.
//
// # Who does what
//
// A cluster has one gate, a process in the network of the machine with the rights of the cluster's owner. It gets two things
// from each node: the packets of a link that leads nowhere else, and listening sockets. A socket stays in the network in which
// it was made. So nothing on the machine is changed (no routes, no packet filter, no forwarding), and nothing can be left behind.
//
// # TCP
//
// The first packet of a connection waits until the host has connected, so that connect(2)
// gives a rank the same result as on the host. Then the packets are readdressed and sent
// back into the pod, to its door (a listening socket): the pod's kernel is at both ends of
// the connection, and no part of TCP is done here. What arrives at the door is relayed over
// the host's connection, and vice versa. When one of the two connections is closed or
// reset, so is the other.
//
// # Names
//
// A name server of resolv.conf(5) is an address like any other. One on the host's loopback,
// such as 127.0.0.53 of systemd-resolved, gets a socket at that address in the pod; nothing
// else of the host's loopback is reached.
//
// # What it does not do
//
// IPv6, ICMP and multicast; connections from the outside to ranks; answers to a datagram
// from another address than it was sent to. When a gate is killed, the pod has no way out
// any more.
//
// # Goroutines and locks
//
// One goroutine reads the packets of a pod; each connection, each datagram route and each
// query has its own goroutine. No lock is held while something is sent.
package gate
