// Package message captures and restores the sockets that carry messages: unix
// sockets of all types, UDP and netlink. It copies their queues without emptying them,
// and makes the sockets anew. pause/ and migrate/ both use it. It works on
// descriptors of the calling process and knows no other processes.
//
// # Unix sockets
//
// A socketpair is made anew as one. A connection that came about through a
// listener is made by connecting to that listener, or to a temporary one. Names
// are bound again; a file that a name left behind is replaced. Queued messages
// are sent again by the socket that sent them, or by one that nobody can tell
// from it, with their descriptors.
//
// # UDP
//
// Datagrams are sent again from the address they came from: by the socket of the
// set that has it, or by a temporary one.
//
// # Netlink
//
// A socket gets its port, groups and peer again. Nobody can send in the kernel's
// name, so one with unread messages is refused.
//
// # What it does not do
//
// Messages with credentials (SO_PASSCRED) are refused: the kernel cannot be told
// whose they are. SO_PEERCRED of a connection made anew tells who restored it. A
// socket that hears only chosen senders of a multicast group is refused. An empty
// datagram that was seen at one checkpoint is not seen at the next.
//
// # Concurrency
//
// A Unix or UDP value is used by one goroutine at a time. No goroutine outlives
// a call.
package message
