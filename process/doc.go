// Package process knows what the kernel keeps of a process beside the contents of its
// memory and its connections: threads, signals, timers (posixtimers.go, timers.go), limits,
// rights, attributes and mappings; and how descriptions, locks and shared objects are made.
//
// [Look] reads that state from a frozen process. [Restore] compares what is there
// with what an image has, and changes what differs. A process that goes back in
// place and one that was built anew take the same way: the second only differs in
// more. The first is asked for by package pause, the second by package migrate.
// [CheckBack] finds beforehand what a living process cannot take back.
//
// # Adding a kind of state
//
// A small number that the process can be asked for and told, such as a flag of
// prctl(2), is one row of the tables in attributes.go. Anything else gets a name in
// image.Process or image.Thread, is read in look.go, and is compared in the file of
// its kind, which returns the changes that turn what is there into what is wanted.
// Restore looks a second time, and tells what still differs.
//
// Either way docs/state.md and a fixture of internal/cli/proctool have a line for it.
//
// # Order
//
// Threads come and go before anything else, since their ends write to memory;
// call [EndThreads] before memory is put back. Signals that are pending are taken
// off before timers run and queued after, so that none is lost. Limits come behind
// what they would bind, and rights last, as the rest may need what is given up.
//
// # What it does not do
//
// It knows nothing of epochs. Which descriptors stay and which are made anew is decided by
// pause and migrate, and no second look checks them.
package process
