// Package ptrace works on other processes from outside: it stops them, reads and writes their memory
// and registers, makes them execute system calls, and resumes them as if nothing had happened.
// pause/ and migrate/ are built on it. It needs no cooperation from the program and no privilege
// beyond ptrace of a process of the same user.
//
// # Use
//
//	t := ptrace.NewTracer(kernel.New(nil))
//	defer t.Close()
//	f, err := t.Freeze(ctx, pid)       // every thread is stopped
//	b := f.Batch(f.Leader())           // system calls to inject
//	path := b.String("/tmp/x")
//	open := b.Call(unix.SYS_OPENAT, unix.AT_FDCWD, path, unix.O_RDONLY, 0)
//	err = b.Run(ctx)                   // carried out by the process itself
//	fd := open.Ret
//	err = f.Thaw(ctx)                  // as before, untraced
//
// A tracee is made from another one (a "seed") with [Frozen.CloneProcess]
// (clone3 with chosen pids; the child is attached and stopped before its first
// instruction), turned into another program with [Frozen.Exec], given threads
// with [Frozen.CloneThread], memory with [Frozen.WriteMem], and registers with
// [Frozen.SetRegs], [Frozen.SetXState] and [Frozen.SetSigMask].
//
// # Mechanism
//
// Freezing is PTRACE_SEIZE and PTRACE_INTERRUPT of each thread, repeated until /proc/PID/task
// shows no new one. Injection runs a small loop, the stub, in a page mapped into the process for
// that purpose: it executes {number, six arguments, result} records until a SIGTRAP stops the
// thread. One batch costs two stops, whatever its length. The page itself is mapped and unmapped
// by single-stepping over a `syscall` instruction of the vdso. All signals but SIGTRAP are blocked
// meanwhile. A program that ignores SIGTRAP keeps ignoring it (trap.go).
//
// # Calls that wait
//
// A system call with a timeout that the stop interrupted resumes with its remaining time, and a
// blocking write with its remaining bytes. For some calls this needs a page that stays in the
// process; DESIGN.md gives the reasons.
//
// # Undo before do
//
// After every batch, and on every error path, the thread has its own registers
// and signal mask again. If the tracer is killed between two batches, the
// kernel releases the process, which runs on with at most one extra mapping.
//
// # Threads and locks
//
// The kernel binds a tracee to the OS thread that attached to it. A [Tracer]
// owns one goroutine locked to its OS thread; every method that needs it hops
// there by itself, and [Tracer.Do] runs a whole function there to save hops.
// Do may be nested. Methods of one Frozen must not be called concurrently,
// except ReadMem, ReadMemV, WriteMem and WriteMemV, which are safe from any
// goroutine while the process is frozen. Different Tracers are independent.
//
// # A tracer that stays
//
// The init of a pid namespace may trace a process all the time (intercept/sigtrace, with a
// [Resident]). Freeze borrows such a process and Thaw returns it: see [Loan].
//
// # What it does not do
//
// It knows nothing of images, epochs or sockets, and a Frozen never stays attached:
// it is thawed, or killed.
package ptrace
