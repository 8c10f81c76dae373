// Package sigtrace keeps signals from failing the calls that a seccomp filter announces.
//
// Such a call sleeps until its listener has received it. A signal ends that sleep, and if the
// handler lacks SA_RESTART, the program gets EINTR from calls like mkdir(2), which never return it.
// Only a tracer can step in between the interruption and the handler. So a thread of init traces
// the processes that have such a handler, from the sigaction(2) that installs it until their next
// execve(2), with their threads and children. They stop at signals, forks and execve, not at calls.
//
// At a signal, the tracer makes the kernel repeat an interrupted call after the handler, as if the
// signal had come just before the call. The listener has not seen that call, so nothing happens
// twice. A call that would block anyway, like a write to a full pipe, keeps its EINTR.
//
// Before Linux 5.19 signals also interrupt calls that the listener has received. It then has the
// caller stopped for the time of the call: see [Hold]. [Tracer.Claim] uses such a stop on any kernel.
//
// On kernels without a listener, the tracer is attached to all processes, and takes its place: see [Calls].
//
// At the stop after execve, an [Editor] may change the new program's arguments and environment.
// [Tracer.TraceExec] gives any process that stop.
//
// Tracing has side effects, which are undone here:
//   - Ignored signals wake a traced thread. Its call continues as after a checkpoint.
//   - A fast timer could starve a thread, and is throttled.
//   - Group stops go through the tracer. /proc shows state t instead of T.
//   - wait(2) in init reports tracees, too: see [Tracer.Reap].
//   - A thread has only one tracer. The checkpoint engine borrows the process ([ptrace.Loan]), and a
//     debugger inside the job gets it on request ([Tracer.Yield]). One from outside is refused.
//
// All state belongs to the tracer's thread, to which other goroutines post functions. That thread
// waits for no tracee and no file system, since SIGSTOP takes effect only through it. Errors of
// ptrace(2) on a tracee mean that it was killed, which Reap learns; they are dropped.
package sigtrace
