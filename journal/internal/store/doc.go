// Package store keeps the journals of a job on disk, in the layout of journal/DESIGN.md. It is what recording, playback
// and the log of outside files have in common, and knows none of them.
//
// A [Volume] has the journals on one file system, and an [Epoch] is one journal: its records, saved contents and losses.
// [Space] gives journals up before they fill the disk. Config in the comments is journal.Config.
//
// The package starts no goroutine. The exported fields of a Volume change only while no other goroutine uses it, which
// the lock of journal.Journal ensures. The lock of Space is taken before those of a Volume and its epochs.
package store
