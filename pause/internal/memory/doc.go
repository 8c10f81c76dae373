// Package memory keeps the memory of a pod's processes as it was at an epoch, and knows which pages
// were written since.
//
// A [Pool] belongs to a pod: it tracks writes, and has the buffers and their budget. An [Epoch] is the
// memory of one checkpoint. It has a [Copy] for each process and shared object, which is in one of three places:
//
//	in RAM    filled in the stall, or afterwards from a frozen fork (fork.go; backing.go chooses)
//	in place  in a fork or in the frozen process, until the image is written (source.go)
//	on disk   in the image, once it is settled
//
// Epoch.Process, Epoch.Object and Pool.Restore may run for several at once, and a Copy may be stored while
// the pod takes further steps. The caller serializes everything else.
package memory
