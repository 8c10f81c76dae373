// Package membership detects which nodes of the cluster are alive. It uses hashicorp/memberlist for gossip,
// and on top of that its own table, which weighs all evidence about a node before a verdict leaves the
// package. The verdict is only a suggestion: lamd/leader/member passes it on as a conduct.Evidence, the leader
// proposes the death (scheduler/conduct, guard.go), and the node is dead when the log has the command
// DeclareDead (scheduler, step_nodes.go).
//
// # Mechanism
//
// A member is named NODE#BOOT in the gossip, so a rebooted node is a different member from the one that died.
// Evidence about a member comes from several sources of different speed (see Source): a newer boot of the
// same node, an operator, connections that lamd reports as reset or timed out, memberlist's verdict, failing
// dials. Any accusation makes the Cluster probe the member itself, with a gossip ping and a TCP dial of its
// gossip port every ProbeEvery. The dial distinguishes three cases that otherwise all look like silence:
//
//	unreachable  nothing answers         the node is lost: Dead when a second source agrees
//	refused      kernel answers, no lamd lamd restarts: Dead only after RestartGrace
//	accepted     lamd hangs              stopped or starved: Dead only after RestartGrace
//
// A node that cannot reach a member tells all others (a user message of the
// gossip), and they probe the member themselves. Two such reports and our own
// probes are enough for a verdict, without waiting for memberlist's suspicion
// timeout. A member that is starved of CPU is safe: its kernel still accepts.
//
// An answer of any kind clears the accusation. A local stall (this process was not scheduled) voids the
// failures counted meanwhile. When most other members seem lost at once, the fault is probably local and the
// verdicts wait (IsolationHold). Verdicts from such a period are marked, and a caller that acts on them later
// has them checked again (Reconsider). Dead members are dialled again with growing pauses, so that the sides
// of a healed partition find each other.
//
// # Rest
//
// The table gets ticks only while a member is in doubt, or has just died. Reports of unreachable members are
// spread at the pace of these ticks; memberlist's own gossip is slower. Config.Rest slows down memberlist's
// probes.
//
// # Goroutines
//
// Run owns all of them: one loop that owns the table and delivers events, one
// joiner, at most one prober per accused member, and memberlist's own, which end
// with its Shutdown. The table (table.go, verdict.go) is pure: no clock, no
// goroutine, no I/O.
//
// # Locks
//
// mailbox.mu is a leaf: memberlist's callbacks run under memberlist's node lock
// and only append to the mailbox. Nothing else is held while calling memberlist.
//
// # What it does not do
//
// It decides nothing: numbered views, boots and fencing belong to the scheduler
// and the pod supervisors. It carries no job data; see package
// membership/tree for reaching all members of a view.
package membership
