package intercept

import (
	"fmt"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// worker answers calls, on a thread of its own.
type worker struct {
	rights rights
	self   person // the same as the processes that init starts
	view   view   // of the file tree
	users  string // its user namespace, as /proc names it
	peeks  peeks
	buf    [16 << 10]byte
}

// view identifies what a thread sees of the file tree.
type view struct{ space, dev, root uint64 }

// prepare gives the calling thread the rights of the processes.
func (w *worker) prepare(heirs caps) error {
	// An answer must not be interrupted (kernel.Announcer.Give).
	all := unix.Sigset_t{}
	for i := range all.Val {
		all.Val[i] = ^uint64(0)
	}
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &all, nil); err != nil {
		return fmt.Errorf("block signals: %w", err)
	}
	if err := unix.Unshare(unix.CLONE_FS); err != nil { // a umask of its own
		return fmt.Errorf("unshare: %w", err)
	}
	if err := w.rights.limit(heirs); err != nil {
		return err
	}
	w.users, _ = os.Readlink(procfs.Path(procfs.Self, "ns/user")) // a kernel may have none
	var err error
	if w.self, err = w.person(unix.Gettid()); err == nil {
		w.view, err = viewOf(unix.Gettid())
	}
	return err
}

func (w *worker) person(tid int) (p person, err error) {
	status, err := w.peek(tid, "status")
	if err != nil {
		return p, err
	}
	return personOf(status)
}

func viewOf(tid int) (v view, err error) {
	var space, root unix.Stat_t
	if err = unix.Stat(procfs.Path(tid, "ns/mnt"), &space); err == nil {
		err = unix.Stat(procfs.Path(tid, "root"), &root)
	}
	return view{space: space.Ino, dev: root.Dev, root: root.Ino}, err
}

// work answers calls on a thread of its own, once ready has accepted the result of preparing that.
func (l *Layer) work(ready func(error) bool) {
	runtime.LockOSThread() // for ever: the thread ends with the goroutine
	w, c := &worker{peeks: peeks{}}, new(Call)
	if !ready(w.prepare(l.heirs)) {
		return
	}
	for {
		w.peeks.dropAll()
		l.turns.take()
		for mine := true; mine; {
			*c = Call{layer: l, Thread: Thread{layer: l, worker: w, opened: c.Thread.opened[:0]}}
			var err error
			if c.calls, err = l.backend.next(&c.Announced); err != nil {
				return // init ends
			}
			l.answering.Add(1)
			c.Thread.ID, c.PassesFDs = int(c.TID), c.calls.seccomp != nil && !c.calls.Interruptible()
			turn, begin := l.turns.received(c.TID, l.backend.hasCalls), time.Now()
			l.dispatch(c)
			c.Close()
			mine = l.turns.answered(turn, time.Since(begin))
		}
	}
}

// hire starts a further worker. If that lacks descriptors, the others go on without it.
func (l *Layer) hire() {
	go l.work(func(err error) bool { return err == nil }) // ends with the process
}

// dispatch offers a call to the handlers. If one panics, the call is reported and left to the kernel: the end of init
// would end the job.
func (l *Layer) dispatch(c *Call) {
	defer func() {
		if why := recover(); why != nil {
			c.Report(fmt.Errorf("system call %d of process %d is not understood, and what it changes may not go back: %v", c.NR, c.TID, why))
			c.Continue()
		}
	}()
	if c.Thread.ID == l.starter { // init itself
		c.Continue()
		return
	}
	if answer, replayed := l.repeats.answers.Load(c.TID); replayed {
		answer.(func(*Call))(c)
		return
	}
	l.cfg.NewCall(c.TID)
	for _, h := range l.cfg.Handlers {
		if h.Handle(c) {
			return
		}
	}
	c.Continue()
}
