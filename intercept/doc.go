// Package intercept stops chosen system calls of a job's processes, and passes each to a [Handler] in the init of
// their pid namespace. Init shares their file tree, and is not part of their checkpoints.
//
//	process --call--> seccomp filter --> backend --> worker, a thread of init --> Handler
//	        <------------------------- Continue or Return ---------------------------'
//
// There are two backends: seccomp notifications, and ptrace stops for kernels without those. A handler sees only
// a [Call], which works alike on both. A call that the filter stops is "announced". See DESIGN.md.
//
// What programs can notice: they cannot install a seccomp listener of their own (EBUSY), they may have a tracer, and
// an announced call takes some 50 us more. 32-bit programs are not seen.
package intercept
