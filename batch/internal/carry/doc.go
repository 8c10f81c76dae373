// Package carry takes one program through the runs of a batch job: it is
// checkpointed while it runs and before the run's time is over, the batch system
// is asked to run the job again, and the next run goes on where the program was.
//
//	run 1   program starts ----- checkpoint ----- last checkpoint | requeue
//	run 2                       put output back, restart --------- ... ---- end
//
// The program is a whole batch script, or one call of lam in a script that begins at its first line in every run.
// [Run] claims its step in the ledger, and starts it, resumes it, or repeats the result that it had. From then on
// package machine decides, and a driver acts. The caller provides an [Engine], which starts, checkpoints and
// restarts the program.
//
// # Packages that it uses
//
//	machine    what happens next in a run; pure
//	system     what the batch system says and does
//	ledger     what is kept from run to run
//	call       the result of one call of lam in a script
//	streams    the program's input and output
//	workspace  its temporary, scratch and covered directories
//	rerun      the repeated lines of a script; frozen
//	host       files and processes of this node
//
// # Goroutines
//
// Run is one goroutine; a checkpoint, each pipe, and the wait for the program's
// end have one more each, which end before Run returns.
package carry
