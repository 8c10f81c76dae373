// Package message captures and restores the sockets that carry messages: unix
// sockets of all types, UDP and netlink. It copies their queues without emptying them,
// and makes the sockets anew. pause/ and migrate/ both use it. It works on
// descriptors of the calling process and knows no other processes.
//
// # Unix sockets
//
// A socketpair is recreated as a socketpair. A connection that was made through a listener is
// recreated by connecting to that listener, or to a temporary one. Names are bound again; a stale
// socket file is replaced. Queued messages are sent again, with their descriptors, by the socket
// that sent them or by an indistinguishable one.
//
// # UDP
//
// Datagrams are sent again from the address they came from: by the socket of the
// set that has it, or by a temporary one.
//
// # Netlink
//
// A socket gets its port, groups and peer again. Messages from the kernel cannot be sent again, so a
// socket with unread messages is refused.
//
// # What it does not do
//
// Messages with credentials (SO_PASSCRED) are refused: their credentials cannot be set. SO_PEERCRED
// of a recreated connection reports the process that restored it. A socket that receives only from
// chosen senders of a multicast group is refused. An empty datagram that was seen at one checkpoint
// is not seen at the next.
//
// # Concurrency
//
// A Unix or UDP value is used by one goroutine at a time. No goroutine outlives
// a call.
package message
