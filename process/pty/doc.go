// Package pty captures pseudo-terminals of which a program has both sides, and gives new ones the
// state of old ones. It works on the caller's duplicates of the descriptors of stopped processes;
// the processes do not cooperate.
//
// Unread data on either side can only be captured by reading it. It is put back at once,
// transparently: nothing is echoed, and no byte is interpreted as a special key.
//
// Functions are safe for concurrent use on different pseudo-terminals.
package pty
