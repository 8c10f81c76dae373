// Package streams continues the input and output of a program over the runs of its job, so that they end up as
// those of an undisturbed run. Each pipe and each appended log has goroutines, which end with Drain or Drop.
package streams
