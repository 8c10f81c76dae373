// Package outside logs what a job does to files that have no journal: its temporary files, which are in its images, and
// those on a file system that cannot hold one. Each change is logged before it happens, so that a rollback can take back
// what is simple, and name the rest.
//
// While the job runs, a [Tracker] decides what is logged, and the [Writer] of the current epoch appends it. In a
// rollback, every node evaluates the [Logs] for the files that it can see. Config in the comments is journal.Config.
package outside
