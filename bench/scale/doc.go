// Package scale is a SIMULATION of clusters larger than a machine can hold, in virtual time. A
// job starts, exchanges the addresses of its ranks, takes checkpoints, loses a node and continues on the only spare.
// Measure takes the same figures from real local clusters, Fit makes a Model of them, and
// Simulate plays it for any number of nodes. The same model and seed give the same figures.
//
// Real, the code that daemons run:
//
//   - the replicated state (scheduler.Step) and the conductor with its leases, fences and
//     time limits (scheduler/conduct): they decide who is asked what, and when;
//   - the shape of the tree along which the leader asks (membership/tree);
//   - the leader's table of evidence about other nodes (membership.Observer);
//   - the sizes of requests, replies and entries of the log, which are encoded for that; how the
//     requests to many nodes are packed (lamd/peer/treeload), and which nodes keep an epoch's record;
//   - what a pod's PMI server asks for after a recovery (pmi.Step).
//
// Modelled, by Model: latency and bandwidth, which are assumptions; processor time for each message
// and each byte of JSON; an entry of the log; what a node takes for each request; the way of the
// requests for leases, five a second from each node, which compete with all that. Which requests
// go through the tree is written again here after lamd/leader/lead. The time that the real cores take
// is measured beside (Result.Cores), and is not part of the virtual time.
//
// Pairing is modelled at the measured costs of its real code, for a job in which each pod has as many
// neighbours as a rank has peers, and bytes in flight with all of them.
//
// Left out:
//
//   - gossip. The leader finds the loss alone, as requests for leases cease; gossip is faster.
//   - what the program adds. The measured one sleeps: it has next to no memory, and no connections.
//     Whatever Model.Ranks says, an image is that of one such rank. Connections are paired but not
//     captured or restored, and no rank reads the addresses that its pod gets.
//   - nodes that are slower than others, for the slowest of which every barrier waits; switches,
//     lost packets, TLS, copies of bytes; work of a pod that grows with the job, such as its table of neighbours.
//   - the joining of the nodes, and the loss of the leader.
package scale
