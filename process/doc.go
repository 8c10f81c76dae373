// Package process handles the kernel state of a process other than the contents of its memory and
// its connections: threads, signals, timers (posixtimers.go, timers.go), limits, rights,
// attributes and mappings; descriptors, descriptions and locks; and the creation of shared
// objects.
//
// [Look] reads that state from a frozen process. [Restore] compares the live state with an image,
// and changes what differs. A rollback in place (package pause) and a restart (package migrate)
// use the same code: a restarted process merely has more differences. [CheckBack] detects
// beforehand the changes that a living process cannot undo.
//
// # Adding a kind of state
//
// A small number that the process can read and set, such as a flag of prctl(2), is one row of the
// tables in attributes.go. Any other state gets a field in image.Process or image.Thread, is read
// in look.go, and is compared in the file for its kind, which returns the changes that turn the
// live state into the wanted one. Restore looks a second time, and reports what still differs.
//
// Either way docs/state.md and a fixture of batch/internal/proctool have a line for it.
//
// # Order
//
// Threads are created and ended first, since an exiting thread writes to memory; call [EndThreads]
// before memory is restored. Pending signals are dequeued before timers run and queued again
// afterwards, so that none is lost. Limits are set after the state that they would restrict.
// Rights come last, as the other steps may need privileges that are dropped.
//
// # Descriptors
//
// Processes share open file descriptions, so [Descriptions] restores them for all processes at
// once. The caller hands over the descriptions that survive or come from outside (Keep, Lend); a
// restarted pod has no surviving ones. The order of the steps that follow is in process/restore.
//
// Each step runs the table of package process/fdkind, which has one file for each kind.
//
// # What it does not do
//
// It knows nothing of epochs. Package pause decides, from its inventory, which live description can be
// reused for one of the epoch. Packages pause and migrate decide how a path or an object is opened.
package process
