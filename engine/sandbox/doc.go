// Package sandbox runs processes in private namespaces, where they can be given chosen pids and be rebuilt
// under their old ones. The pods of a cluster, single programs and trial restores all use it.
//
//	caller (Launch) --socketpair--> init (Serve), pid 1 of the namespaces
//	                                  `-> programs, without capabilities
//
// Every sandbox has a pid, a mount and an IPC namespace, and a user namespace unless root runs it as root.
// Programs started after SetClocks have a time namespace, too. A [Spec] says what else differs from the node.
// A user namespace maps one user and one group; package unmapped and copies of ssh's configuration make up for that.
//
// Init starts programs on request, reaps, reports exits (package pid1), and hosts the witness of the file
// journal. It ends when the caller ends, and the kernel then kills all that is left.
package sandbox
