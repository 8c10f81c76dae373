// Package record writes the journals of a job. Before a call changes a file or a name for the first time since an epoch,
// [Recorder.Prepare] saves the state at that epoch. A [Volume] is one file system, and an [Epoch] the journal in which
// changes are recorded now. Package journal adds the rollback, and has the tests.
package record
