// Package sockopt reads the options of sockets at a checkpoint and sets them at a recovery. One
// table for TCP, UDP and unix sockets lists all options that a program can set and read back.
//
// A socket gets its options in two steps. Write sets what must be there before it is
// bound and its queues are filled; Finish the rest, which would change or hold back
// what is put into the queues. Live sockets are made Quiet before their queues are
// filled.
package sockopt
