// Package pid1 is the main loop of an init, and its protocol. An init is pid 1 of a pid
// namespace (see engine/sandbox), starts processes with chosen
// pids on request, reaps, and reports exits. It ends with the process that started it, and the
// kernel then kills all that is left in the namespace (pid_namespaces(7)).
//
//	starter (Client) --SOCK_SEQPACKET socketpair--> init (Serve)
//	                                                 `-> processes
//
// The protocol is JSON, one message per packet, with descriptors attached. The starter sends
// requests, and init answers with the same ID; ID 0 marks unsolicited messages from init. Data
// that may be large (arguments, environment) travels in a memory file. Both ends are the same
// program, so the protocol has no version.
//
// A Client is safe for concurrent use.
// Serve runs as one goroutine on one locked thread, because tracing and the choice
// of pid are per thread; further goroutines read the socket and the alarm.
package pid1
