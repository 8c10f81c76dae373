// Package solo checkpoints, rolls back and restarts one program with its descendants, without
// a cluster. It calls the steps of an engine.Session in a row, for two callers:
//
//   - `lam proc` has a process for each step: [Run], [TakeCheckpoint], [RollBack], [RunAgain]
//     and [Check]. These find the program by its pid, and the journal of its files by the
//     environment of its init (covered.go, files.go).
//   - `lam batch` and `lam srun` stay with the program: [Engine] keeps its session from one
//     checkpoint to the next (carried.go), and asks its init for the files.
//
// Both take checkpoints by [Checkpoint.Take] and restart by [Rebuild]. Process ids are those that the
// caller sees. The executable must call sandbox.Serve when its arguments are "proc init", and
// trial.Main when they begin with "proc trial". Errors that
// call for an exit code are *apierror.Exit.
//
// Most tests are those of `lam proc`, in batch/internal/proctool with the fixtures.
//
// Every call uses one goroutine, plus one that forwards signals.
package solo
