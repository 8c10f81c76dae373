// Package journal rolls files back with a job. Before the first change to a file or name after an
// epoch, it saves the state at that epoch, and a rollback restores all saved states.
//
// A journal is a set of states, not a log of operations: a thousand renames of one name are one
// record, it does not matter whether a change succeeded, and playback is idempotent. The nodes of a
// job that share a file system share its journal: each record is created by one atomic call, and a
// node that comes later finds it there.
//
// The package knows neither processes nor the network. Package journal/witness intercepts the calls of a job, and has
// Journal.Prepare record each before the program makes it. The recorder, the stored journals, playback and the
// log of outside files are packages below journal/internal, which DESIGN.md lists.
package journal
