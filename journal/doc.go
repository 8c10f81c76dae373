// Package journal makes files go back with a job. It keeps how each file and name was
// at an epoch, from before its first change since, and puts all of them back.
//
// A journal is a set of states, not a log of operations: a thousand renames of one name
// are one record, nobody needs to know whether a change succeeded, and playing it back
// twice does what once does. The nodes of a job that share a file system share its
// journal: each record is made by one atomic call, and a node that comes later finds it
// there.
//
// The package knows neither processes nor the network. Package journal/witness intercepts
// the changes of a job, and makes them through a Journal.
package journal
