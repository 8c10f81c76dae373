// Package wishes lets programs take part in their checkpoints, through callbacks, critical
// sections and memory that need not be saved. Programs use include/lampause.h or
// include/lampause.py for that.
//
// # Mechanism
//
// Such a program has a page of memory, a memfd named "lampause" that it maps shared. [Find] maps
// it, too, and both sides write words and wake each other by futexes: no process is stopped, no
// signal is sent, and a critical section costs the program one atomic addition. The layout is in
// page.go.
//
// # A checkpoint, a way back
//
//	p, err := wishes.Find(ctx, pids)   // of all processes; most jobs have none: p.Len() == 0
//	err = p.Prepare(ctx)               // sections are left, callbacks have run
//	freeze ... resume
//	p.Tell(wishes.Continued)           // also when Prepare or the checkpoint failed
//	err = p.Answers(ctx)               // callbacks have run
//	p.Close()
//
// After a rollback or a restart, as long as the processes are frozen:
//
//	p, err := wishes.Find(ctx, pids)
//	p.Tell(wishes.RolledBack)          // or Restarted
//	release the processes
//	err = p.Answers(ctx)
//	p.Close()
//
// The contexts bound the waits; [Patience] is the limit documented for users. A *[Refusal] names
// the programs at fault.
//
// Package pause calls [Unkept] on the frozen process and leaves the memory that it finds out of
// images; other callers need not do anything for that.
//
// # What the page says after a way back
//
// The page is ordinary program memory, so it says what it said at the checkpoint: that a
// checkpoint is under way. Tell ends that state. If Tell is never called, because lampause was
// killed in the middle, the program detects that by itself: while lampause is at work it holds a
// lock on the memfd, which [Find] takes and Close releases.
//
// A forked child starts without callbacks and sections. It may still have its parent's page mapped; the
// pid in the page distinguishes that from its own. execve(2) discards all of this state.
//
// # Trust
//
// The program may write anything to the page at any time. Values read from it are checked, names
// are made printable, and the size of the memfd is sealed. A program can delay its own
// checkpoints, and leave out its own memory; nothing else.
package wishes
