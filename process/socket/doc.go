// Package socket captures the TCP connections of a pod at a checkpoint and puts them back at a recovery. It works from the
// supervisor, on frozen processes, through duplicates of their descriptors. The processes do not cooperate, and nothing
// needs privilege. [NewTree] does the same for processes on one node, which have both ends of their connections.
//
// All ranks together may have more sockets than one process may open. So the sockets are in a fdstore.Store, and each step
// borrows a few at a time on every core: at a checkpoint from the processes, in a recovery from the store's shelves.
//
// # Checkpoint
//
//	set, err := streams.Scan(ctx, procs)   // op freeze
//	err = set.CaptureSend(ctx)             // op capture-send, on every pod before
//	err = set.CaptureRecv(ctx)             // op capture-recv; marks := set.Marks()
//	rec, err := set.Record()
//	err = set.Settle(ctx, rec, peers, how) // op resume
//	err = set.Close()                      // before the ranks go on
//	err = rec.Trim(peers)
//
// Each pod gets the marks of the other ends from its [Pairing], which decides as [Pair] would for the whole job.
//
// A user cannot read a send queue, so its bytes are only counted. Usually all have reached the receiver, which copies them.
// If not, the receiver reads them out and returns them to the sender, which keeps a copy and writes them again. The two pods
// agree on that while their processes are frozen. A pod that cannot finish what it has agreed to is torn (ErrTorn): its
// processes must not go on, so that neither end ever reads a wrong byte.
//
// # Recovery
//
//	live, err := streams.ScanForRestore(ctx, procs)   // op stop; nil for a new pod
//	back, err := streams.Restore(ctx, rec, live, gen) // op rollback, restore
//	file := back.File(cookie)                         // for a process that lacks it
//	err = Install(ctx, frozen, files, items)
//	rec = back.Record()                               // identities as they are now
//	err = back.Release(ctx)                           // op release, after the barrier
//	err = back.Close()                                // before the ranks go on
//
// The two pods make each connection anew, and each writes what the other had not read. So no byte of an older connection
// can reach it. Records have only virtual addresses ([Hosted]) and bytes, whatever network their job began in.
//
// When the peer's FIN was received, the bytes before it come back and then the end of the stream. When our FIN was sent,
// it is sent again after the unsent bytes.
//
// # What it does not do
//
// Connections to programs outside of the job have an end that does not roll back, and are reset (see [Streams.Resetting]).
// Pair refuses connections in the middle of a handshake, which can be tried again later. Scan refuses, by name, urgent
// data, MPTCP connections, kernel TLS, peek offsets and packet filters of connections. TCP MD5 keys are not brought back.
// Congestion state is reset.
//
// # Concurrency
//
// A Set or Restored belongs to one goroutine at a time; Streams is safe for concurrent use. Only the shelves of its store
// outlive a call, until Close.
package socket
