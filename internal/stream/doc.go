// Package stream captures the TCP connections of a pod at a checkpoint and
// puts them back at a recovery: in live processes, which keep their sockets
// and descriptors, and for rebuilt processes, which get new sockets with the
// old addresses. It works from the supervisor of the pod, on processes that are
// frozen, through duplicates of their descriptors; the processes do not
// cooperate and nothing needs root: CAP_NET_ADMIN in the user namespace that
// owns the pod's network namespace is enough.
//
// # Checkpoint
//
//	set, err := streams.Scan(ctx, procs)   // op freeze: marks := set.Marks()
//	err = set.CaptureSend(ctx)             // op capture-send, on every pod before
//	err = set.CaptureRecv(ctx)             // op capture-recv; marks := set.Marks()
//	rec := set.Record()
//	err = set.Close()                      // before the ranks go on
//	err = rec.Trim(peers)                  // op resume, or later
//
// The coordinator joins the marks of all pods with [Pair] and gives every pod
// the marks of the other ends. Send queues are copied before receive queues
// everywhere: what a sender still holds then covers what its receiver had not
// yet. A byte that is in both copies is cut out of the sender's by Trim, so
// that an image holds every byte of a stream exactly once.
//
// Capturing uses TCP_REPAIR for some microseconds per connection. It sends
// nothing, and whatever fails, the socket is as it was before.
//
// # Recovery
//
//	live, err := streams.Scan(ctx, procs)             // op stop; nil for a new pod
//	back, err := streams.Restore(ctx, rec, live, gen) // op rollback, restore
//	fd, ok := back.Socket(cookie)                     // for a process that lacks it
//	err = Install(ctx, frozen, items)                 // often nothing
//	rec = back.Record()                               // identities as they are now
//	err = back.Release(ctx)                           // op release, after the barrier
//	err = back.Close()                                // before the ranks go on
//
// Both ends of every connection of the epoch are put back to the epoch, each
// without asking the other and without a packet: the socket is disconnected
// under TCP_REPAIR (which keeps the file, its descriptors, its epoll
// registrations and its identity), given the sequence numbers, connected, told
// what the handshake had agreed on, and its unread bytes are pushed into its
// receive queue. Only a socket that the process closed since the epoch, or one
// of a rebuilt process, is a new one and must be installed. Unsent bytes are
// written at release, when both halves of every connection exist.
//
// Because neither the network nor the other end takes part, it does not matter
// whether the live connection was still whole, reset by a dying peer, or full
// of bytes of the abandoned future. Those bytes may still be on their way,
// also from a pod that was declared lost and is not quite dead. So the
// connection comes back in another region of the sequence space, chosen by a
// hash of the recovery's generation and the direction, which both ends compute
// alike; and until release a packet filter on the socket drops every segment
// that is not of that region, and every reset.
//
// # Half-closed connections
//
// When the peer's FIN was received, the bytes before it come back and then the
// end of the stream (shutdown for reading, which is not visible to the peer);
// the peer's end is not needed. When our FIN was sent, it is sent again after
// the unsent bytes.
//
// # Promotion
//
// Streams that are Over the hosts' own network move connections between pods there:
//
//	promoted, err := set.Settle(ctx, rec, peers, how) // op resume, before Close and Trim
//
// A promoted connection is a socket of the host at the descriptors of the old one. In marks
// and records it has the addresses that it had, so Restore brings it back in the network
// of the pods like any other, and the hosts' one is dropped.
//
// Nobody may repair a socket of the host, so its send queue cannot be copied; its bytes are
// counted. Mostly all have reached the receiver, who copies them. When they have not, the
// receiver takes them out, and the sender gets them back, keeps a copy and writes them again.
// The buffers are sized so that they fit. Promotion is the same with bytes that were captured
// and a new connection. Both are agreed on by the two pods alone, while their processes are
// frozen. A pod that cannot finish what it has agreed to is torn (ErrTorn): its processes
// must not go on, so that neither end ever reads a wrong byte.
//
// Nor can a filter keep the end of a killed process from its peers there. Instead Streams
// hold a duplicate of each socket, when told to Guard them.
//
// # What it does not do
//
// Connections to programs outside of the job have an end that does not roll back.
// Streams that know the job's addresses reset them (see Within); others refuse them in
// Pair, as are connections in the middle of a handshake (both can be tried again later).
// Urgent data, connections of MPTCP, kernel TLS, peek offsets and packet filters of
// connections are refused by Scan, by name. TCP MD5 keys are not brought back.
// Congestion state starts anew.
//
// # Concurrency
//
// A Set or Restored belongs to one goroutine at a time; Streams is safe for
// concurrent use. No goroutine outlives a call.
package stream
