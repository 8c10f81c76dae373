// Package socket captures the TCP connections of a pod at a checkpoint and
// puts them back at a recovery: in live processes, which keep their sockets
// and descriptors, and for rebuilt processes, which get new sockets with the
// old addresses. It works from the supervisor of the pod, on processes that are
// frozen, through duplicates of their descriptors; the processes do not
// cooperate and nothing needs root: CAP_NET_ADMIN in the user namespace that
// owns the pod's network namespace is enough.
//
// All ranks together may have more sockets than one process may open. So the sockets are in a
// fdstore.Store, and each step borrows a few at a time on every core: at a checkpoint from the processes,
// in a recovery from the store's shelves.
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
// Each pod gets the marks of the other ends from its [Pairing], which decides as [Pair] would for the
// whole job. All send queues are copied before any receive queue, so a sender's copy covers every byte
// that its receiver did not have yet. Trim cuts bytes that are in both copies from the sender's, so
// that an image holds every byte of a stream exactly once.
//
// Capturing uses TCP_REPAIR for some microseconds per connection. It sends
// nothing, and whatever fails, the socket is as it was before.
//
// # Recovery
//
//	live, err := streams.ScanForRestore(ctx, procs)   // op stop; nil for a new pod
//	back, err := streams.Restore(ctx, rec, live, gen) // op rollback, restore
//	file := back.File(cookie)                       // for a process that lacks it
//	err = Install(ctx, frozen, files, items)          // often nothing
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
// Because neither the network nor the other end takes part, it does not matter whether the live
// connection was intact, reset by a dying peer, or full of bytes sent after the epoch. Such bytes
// may still be in flight, even from a pod that was declared lost and is not quite dead. So the
// connection comes back in another region of the sequence space, chosen by a hash of the recovery's
// generation and the direction, which both ends compute alike. Until release, a packet filter on the
// socket drops every segment outside that region, and every reset.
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
// Streams returned by Over move connections between pods to the hosts' own network:
//
//	promoted, err := set.Settle(ctx, rec, peers, how) // op resume, before Close and Trim
//
// A promoted connection is a host socket at the descriptors of the old socket. Marks and records
// keep its old addresses, so Restore brings it back in the network of the pods like any other
// connection, and the host socket is dropped.
//
// Repair mode is not permitted on a host socket, so its send queue cannot be copied; its bytes are
// only counted. Usually all have reached the receiver, which copies them. If not, the receiver reads
// them out and returns them to the sender, which keeps a copy and writes them again. The buffers are
// sized, or grow, so that they fit. Promotion works the same way, with the captured bytes and a new
// connection. The two pods agree on either operation between themselves, while their processes are
// frozen. A pod that cannot finish what it has agreed to is torn (ErrTorn): its processes must not
// go on, so that neither end ever reads a wrong byte.
//
// On the hosts' network no filter can hide the end of a killed process from its peers. Instead,
// Streams hold a duplicate of each socket when Guard is on.
//
// # What it does not do
//
// Connections to programs outside of the job have an end that does not roll back. Streams that know
// the job's addresses reset them (see Within and Resetting). Otherwise Pair refuses them, as it does connections
// in the middle of a handshake (both can be tried again later). Scan refuses, by name, urgent data,
// MPTCP connections, kernel TLS, peek offsets and packet filters of connections. TCP MD5 keys are
// not brought back. Congestion state is reset.
//
// # Concurrency
//
// A Set or Restored belongs to one goroutine at a time; Streams is safe for
// concurrent use. Only the shelves of its store outlive a call, until Close.
package socket
