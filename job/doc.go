// Package job is the vocabulary of lampause: the small types that every other
// package speaks. It depends on the standard library only and holds no
// behaviour beyond formatting and validation.
//
// # Glossary
//
// One word stands for one notion, in code, messages and pages. Names that are
// stored or sent keep their old spelling where that differs: "open" in the log is the
// tentative epoch, and "fence" in the paths and requests of daemons is a barrier of PMI.
//
// Who and where:
//
//   - node: a host that runs one lamd. A spare is one that runs no ranks until it is
//     needed. Its boot rises when it really started anew.
//   - job, rank: an MPI program and its processes, numbered from 0.
//   - pod: what holds ranks of one job on one node, and moves as a whole. Its supervisor
//     traces them.
//   - leader: the node whose scheduler conducts checkpoints and recoveries (others say
//     coordinator).
//
// The way forward:
//
//   - checkpoint: a coordinated checkpoint of all ranks of a job, from the freeze to
//     the commit. Its epoch is its number, never used twice.
//   - freeze: every thread of the ranks is stopped (others say quiesce). The stall is how
//     long they stand still for a checkpoint.
//   - barrier: where all wait for the last: pods between two steps, ranks in MPI_Init.
//   - dirty pages: those that were written since an epoch.
//   - in flight: bytes of a connection that one end has sent and the other has not
//     read.
//   - tentative: captured, and not yet committed. Only a committed epoch is ever
//     returned to.
//   - image: the stored state of the ranks of a pod at an epoch.
//   - attempt: one try of the leader at a checkpoint or a recovery, numbered, so that
//     late requests and answers are recognised.
//   - to abandon: to end a checkpoint without a commit; the ranks run on.
//   - torn: a pod that has read bytes in flight out of a connection, and could not write them again.
//   - to void: to note durably that an attempt counts for nothing.
//
// The way back:
//
//   - recovery: the answer to a loss: ranks that live are rolled back in place, lost
//     ones restarted elsewhere, and all released together.
//   - rollback: a living process returns to an epoch. Restart: one that is gone is
//     built again from its image.
//   - undo: what the journal does to files in a rollback or a restart (`--files undo`).
//   - incarnation: a life of a job; it rises at every recovery. At most one
//     incarnation of a rank ever computes.
//   - fence: the proof that a lost node cannot compute any more, because its pod was
//     killed or its lease has run out.
//   - lease: the time for which a pod may let its ranks compute. The leader renews it.
//   - overrun: ranks that were replaced could still write files after these had gone back.
//   - note: a line for the user about what a recovery did not put back.
//   - to drain: to move all ranks off a node that lives.
//   - view: the agreed, numbered list of members.
package job
