// Package process knows what the kernel keeps of a process beside the contents of its
// memory and its connections: threads, signals, timers (posixtimers.go, timers.go), limits,
// rights, attributes and mappings; descriptors, descriptions and locks; and how shared objects
// are made.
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
// # Descriptors
//
// Processes share open file descriptions, so [Descriptions] puts them back for all at once.
// The caller hands over those that stay or come from outside (Keep, Lend); a pod that is
// built anew has none that stay. Then:
//
//	MakeAll   makes the others (descriptions.go, sockets.go, terminals.go)
//	Install   looks at each table, plans what to close, flag and install, and does so (table.go)
//	ResetAll  offsets, flags, contents, messages (reset.go); before or after Install
//	Attach    locks and the entries of epoll sets (locks.go, epoll.go)
//	Watch     watches of inotify, when nothing touches files any more
//	Verify    the second look, when all else is back, too (verify.go)
//
// A new kind of description has a case in Make and in Reset, and one in verify.go for
// what can be compared without changing it.
//
// # What it does not do
//
// It knows nothing of epochs. Which live description can become one of the epoch is decided by
// pause, from its inventory; how a path or an object is opened, by pause and migrate.
package process
