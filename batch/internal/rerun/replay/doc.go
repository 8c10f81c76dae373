// Package replay keeps a batch script that runs again from its first line from spoiling its results.
//
// The script is neither checkpointed nor intercepted, so the package acts only when the script calls lam. At the
// beginning and the end of each step, and after checkpoints, it records the files that have changed, with a copy
// as far as a budget allows (record.go, store.go). In a later run (resume.go, restore.go):
//
//	a finished step is called     its files are rewound to its end, so the next lines compute what they did before
//	the stored step is called     all files are put back as they were when the last run ended
//
// Rewinding leaves the files that were created after the step, so marker files keep their meaning. What cannot be
// put back is a conflict, for which the caller ends the script.
//
// # Who changed a file
//
//	the program    the journal has logged the path (package writelog), or it is redirected output;
//	               without a journal, it changed during the step
//	the script     it changed between two steps, or before the first
//	others         it changed during a step or between two runs
//
// The second row is a guess. So whatever is replaced is set aside unless it is a recorded version, and where other
// jobs or people were seen to write, a difference is a conflict and is not undone. Times are compared only with
// times of the file system.
//
// Nothing here is safe for concurrent use: the caller holds the job's lock from Open to Save.
package replay
