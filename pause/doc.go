// Package pause takes coordinated checkpoints of the ranks of one pod and rolls
// the same live processes back to a checkpoint: the job pause. It works
// from the outside, through process/ptrace; the programs do not cooperate.
//
// # Phases
//
// A [Pod] offers the steps of podapi, each as one method. The leader calls a step on every pod of the
// job before the next step on any:
//
//	checkpoint: Freeze -> CaptureSend -> CaptureRecv -> Resume -> Write -> Commit
//	            Abandon at any point: the ranks run on, nothing is kept
//	held:       Freeze -> CaptureSend -> CaptureRecv -> Write -> Commit -> Resume
//	recovery:   Stop -> Rollback -> Release (survivors)
//	            Adopt (pods that migrate/ rebuilt), then as any other
//	other:      Preflight
//
// Only the time between Freeze and Resume stalls the ranks. [Position.After] (order.go) says which step
// is legal when; step.go adds epochs and actions (testdata/step). Both are pure. Repeating the last
// step is harmless and returns the same result.
//
// # What is kept
//
// The state of an epoch is an image.Manifest and the contents of memory. The stall copies the changed pages into a
// buffer, and Write stores them from there. What has no room is written first, from the frozen ranks. A buffer that
// has all memory also serves a rollback, until the next checkpoint takes it over; otherwise a rollback reads the image.
//
// With BackingFork and BackingDisk, Write reads a frozen copy-on-write fork of each process instead.
// [Pod.Relieve] frees copies when the ranks need the memory, and gives up an unwritten epoch if it must.
//
// # Rollback
//
// Until the first change a failure leaves the rank as it was; from then on a failure makes it a lost
// rank, named in Report.LostRanks, to be restored from its image. Ranks share descriptions: a failure
// before the descriptions are restored loses all of them. Rollback never leaves a rank running: Release
// does that.
//
// # Refusals
//
// State that cannot be captured is reported as a named obstacle (*[Refusal]). A refused checkpoint
// leaves the ranks running as they were.
//
// # Goroutines and locks
//
// One tracer goroutine per process lives as long as the Pod knows the process. Ranks are worked on in
// parallel, and each one's memory by several workers. The methods of Pod may be called from any goroutine; a
// mutex makes steps run one at a time, except Write, which may run concurrently with later steps.
package pause
