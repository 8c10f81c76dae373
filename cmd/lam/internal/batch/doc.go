// Package batch carries one program over the runs of a batch job: it is
// checkpointed while it runs and before the run's time is over, the batch system
// is asked to run the job again, and the next run goes on where the program was.
//
//	run 1   program starts ----- checkpoint ----- last checkpoint | requeue
//	run 2                       put output back, restart --------- ... ---- end
//
// The batch script is the same in every run and begins at its first line each time.
// So every call of `lam batch` in it has to find out which program it stands for: one
// that has not begun yet, one that goes on from its image, or one that has ended,
// whose exit code is all that is left to report (ledger.go).
//
// # Parts
//
//	System    what the batch system says and does (slurm.go, detect.go, settings.go)
//	Ledger    what is kept from run to run, in a directory that outlives the node
//	outputs   files and pipes that the program writes to, so that they end up as
//	          those of an undisturbed run (outputs.go, pipes.go)
//	guard     results that the repeated lines would spoil (guard.go, stop.go)
//	schedule  when the next checkpoint begins; pure (schedule.go)
//	Carry     the loop over all of these (carry.go)
//
// The caller provides an [Engine], which starts, checkpoints and restarts the program.
//
// # Goroutines
//
// Carry is one goroutine; a checkpoint, each pipe, and the wait for the program's
// end have one more each, which end before Carry returns.
package batch
