// Package stdio keeps the standard output and input of a pod's ranks, so that a
// rollback takes both back and a rebuilt pod goes on where the lost one was.
//
//	outputs.go  a pipe and a file for each output; rollbacks cut the file
//	backlog.go  acknowledgements and back-pressure
//	spool.go    which bytes of the file are still needed
//	reader.go   readers of output, from any offset, across rollbacks
//	stdin.go    input that was given is kept while it may be read again
//	state.go    where all of them stand at an epoch: part of the image
//
// An epoch is taken with Pause, State and Resume while the ranks are frozen, and
// ends with Commit or Abandon. PutBack returns to it.
package stdio
