package intercept

import (
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
)

// Handler answers one kind of calls. It must be safe for concurrent use.
type Handler interface {
	// Rules returns the calls that the handler wants. The list may grow, but never shrink: see Layer.Outdated.
	Rules() []Rule
	// Handle is offered every announced call that no earlier handler has taken, whoever's rule it meets. It returns
	// true once it has ended or detached the call, or the caller has left. c is not valid afterwards.
	Handle(c *Call) bool
}

// Config describes a Layer.
type Config struct {
	// Handlers are asked in this order. A call that none takes continues.
	Handlers []Handler
	// Editor gets the programs of Exec.ContinueToEditor, and maybe any others that the processes execute.
	Editor Editor
	// Watch returns the rules for a run of descriptor numbers that Plan adds.
	Watch func(first, last int) []Rule
	// Installed is called once the filter is in place, before any handler is.
	Installed func()
	// NewCall is told of each call before the handlers, so the thread's previous call has returned.
	NewCall func(tid uint32)
	// Required says that the processes cannot run without the handlers. They are then traced if another program has the
	// seccomp listener.
	Required bool
	// Report gets the errors of Call.Report.
	Report func(error)
}

// Layer intercepts the calls of the processes that one thread of init, the starter, starts. The zero value
// intercepts nothing until Start.
type Layer struct {
	cfg       Config
	backend   backend // nil unless Start has succeeded
	tracer    *sigtrace.Tracer
	starter   int
	heirs     caps // capabilities of the processes that the starter starts
	turns     *turns
	repeats   repeats
	answering atomic.Int32 // calls that have been received, and not ended
	refilter  refilter

	// mixed says that processes may have other rights, or another file tree, than those that init
	// starts; confined, that some may have fewer rights because of Landlock.
	mixed, confined atomic.Bool
}

// Start starts the workers and the tracer, and makes the calling thread the starter.
//
// Precondition: the process is pid 1, and reaps by Reap alone; the goroutine is locked to its thread.
// Expected errors: those of kernel.Announce, where listeners are forbidden.
func (l *Layer) Start(cfg Config) (err error) {
	l.cfg, l.starter, l.turns = cfg, unix.Gettid(), newTurns(l.hire)
	if l.heirs, err = inherited(); err != nil {
		return err
	}
	l.mixed.Store(l.heirs&^(1<<unix.CAP_CHECKPOINT_RESTORE) != 0) // root's processes can become any user
	// This thread's umask changes for each process that it starts; other threads' must not.
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	begin := make(chan struct{})
	defer close(begin)
	ready := make(chan error)
	for range firstWorkers {
		go l.work(func(err error) bool { // ends with the process
			ready <- err
			<-begin
			return l.Active()
		})
	}
	for range firstWorkers {
		err = errors.Join(err, <-ready)
	}
	if err != nil {
		return err
	}
	var b backend = &notifyBackend{layer: l, pause: make(chan struct{})}
	if kernel.InterceptsByPtrace() || cfg.Required && kernel.InheritsListener() {
		b = &ptraceBackend{layer: l}
	}
	l.cfg.Handlers = append([]Handler{b}, cfg.Handlers...)
	rules := rulesOf(b, l.cfg.Handlers)
	l.refilter.now.Store(&filters{base: rules, rules: rules})
	if err := b.start(rules); err != nil {
		return err
	}
	l.backend = b
	cfg.Installed()
	go l.turns.watch() // ends with the process
	return nil
}

// Tried reports whether Start has been called.
func (l *Layer) Tried() bool { return l.turns != nil }

// Active reports whether Start has succeeded.
func (l *Layer) Active() bool { return l.backend != nil }

// AnnouncesExec reports whether handlers can get execve(2). If not, Config.Editor gets every new program.
func (l *Layer) AnnouncesExec() bool { return !l.backend.omits(On(unix.SYS_EXECVE)) }

// Reap returns the next child of init that has ended; it is a pid1.Reaper.
func (l *Layer) Reap() (pid int, status unix.WaitStatus, err error) { return l.tracer.Reap() }

// GroupStopped is that of sigtrace.Tracer.
func (l *Layer) GroupStopped(pid int) bool { return l.tracer.GroupStopped(pid) }

// Interception precedes the start of each process; it is a pid1.Interception.
func (l *Layer) Interception() (first []unix.SockFilter, attach func(pid int) error) {
	if !l.Active() {
		return nil, nil
	}
	l.refilter.dropCommon()
	return l.backend.prepareProcess()
}

// Refuse returns the results of a pid1.Interception with which the start of a process fails.
func Refuse(why error) (first []unix.SockFilter, attach func(pid int) error) {
	return filter(nil, 0), func(int) error { return why }
}
