// Package witness sees the calls of a job's processes that can change files, before they
// happen, and has those within the job's directories made through a journal.
//
// The kernel announces these calls (seccomp_unotify(2)) to the init of the pid namespace in
// which the processes live: it has their file tree, and no part in their checkpoints.
// Everything else goes on as if there were no witness: reads, and writes but for those to files
// that may be changed in place. These get descriptors of a range that the filter knows.
//
//	process --open, rename, ...--> filter --> worker, a thread of init --> journal.Journal
//	        <-------- descriptor, result or errno, or: go on ------------'
//
// The filter is on the one thread of init that starts processes, and every process inherits
// it; other threads of init have none, so the witness never waits for itself. Calls of the
// thread itself just go on, and between fork and execve it must make none that is announced:
// the Go runtime stands still then.
//
// A worker makes a call only for a process with the rights that it has, too: the capabilities
// that init has and its processes have not are put aside meanwhile. A process that has
// changed its user, sees another file tree or is confined by Landlock makes its calls
// itself, once the journal has noted what they may change. Another process may change the
// file between the note and the call.
//
// What programs can notice: a call that waits for a worker is interrupted by a signal whose
// handler lacks SA_RESTART, and open(2) then fails with EINTR, as it can on a slow device (4 of
// 100 signals in a loop of nothing but opens), and so may a write that is announced; such a
// descriptor is not the lowest that is free; the program cannot install a seccomp
// listener of its own (EBUSY); and a call takes some 50 us more. 32-bit programs are not
// seen.
package witness
