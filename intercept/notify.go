package intercept

import (
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// notifyBackend receives calls from seccomp listeners: from one, until the processes get filters of their own.
//
// The first filter is on the starter, and every process inherits it. Other threads of init have none, so a worker never waits
// for itself. The starter's children make announced calls before execve, so package pid1 keeps the Go runtime running meanwhile.
type notifyBackend struct {
	layer  *Layer
	pause  chan struct{} // the receiving worker sends, and then waits for a reply
	giving sync.Mutex    // serialises finding a free number and filling it

	// These belong to the worker whose turn it is.
	all    []*listener
	polled []unix.PollFd // one for each
}

func (s *notifyBackend) start(rules []Rule) (err error) {
	announced := func(nr uint64, args [6]uint64) bool { return announces(s.layer.refilter.now.Load().rules, nr, args) }
	if s.layer.tracer, err = sigtrace.Start(announced, s.layer.cfg.Editor); err != nil {
		return err
	}
	first, err := listen(rules)
	if err == nil {
		s.add(first)
	}
	return err
}

func (*notifyBackend) omits(Rule) bool { return false }

func (*notifyBackend) prepareProcess() ([]unix.SockFilter, func(int) error) { return nil, nil }

// listen intercepts the calls of this thread, and of whatever it starts from now on.
//
// Expected errors: those of kernel.Announce.
func listen(rules []Rule) (*listener, error) {
	calls, err := kernel.Announce(filter(rules, unix.SECCOMP_RET_USER_NOTIF))
	if err != nil {
		return nil, err
	}
	return &listener{answerer: calls, seccomp: calls}, nil
}

func (s *notifyBackend) add(l *listener) {
	s.all, s.polled = append(s.all, l), append(s.polled, unix.PollFd{Fd: int32(l.seccomp.FD()), Events: unix.POLLIN}) //nolint:gosec // a descriptor
}

func (s *notifyBackend) next(c *kernel.Announced) (*listener, error) {
	for {
		l := s.ready()
		switch err := l.seccomp.Next(c); {
		case errors.Is(err, kernel.ErrGone):
		case err != nil:
			return nil, err
		case int(c.TID) == s.layer.starter && c.NR == unix.SYS_PTRACE && c.Args[0] == unix.PTRACE_SEIZE: // see change
			_ = l.Answer(c.ID, 0, 0) // else it comes again
			select {
			case s.pause <- struct{}{}:
				<-s.pause
			case <-time.After(pauseWait):
			}
		default:
			return l, nil
		}
	}
}

func (s *notifyBackend) hasCalls() bool {
	_, _ = unix.Poll(s.polled, 0) // then it has none
	return slices.ContainsFunc(s.polled, func(p unix.PollFd) bool { return p.Revents&unix.POLLIN != 0 })
}

// ready returns the listener to receive from. Unlike epoll(7), poll(2) wakes the worker on the caller's processor.
func (s *notifyBackend) ready() *listener {
	for len(s.all) > 1 {
		i := slices.IndexFunc(s.polled, func(p unix.PollFd) bool { return p.Revents != 0 })
		if i < 0 {
			kernel.AwaitCalls(s.polled)
			continue
		}
		p := &s.polled[i]
		events := p.Revents
		if p.Revents = 0; events&unix.POLLIN != 0 {
			return s.all[i]
		}
		if events&unix.POLLHUP != 0 { // its processes have ended
			p.Fd = -1
		}
	}
	return s.all[0]
}

const (
	pauseWait  = time.Second
	pauseTries = 10
)

var errBusy = errors.New("calls are being answered")

// change calls fn on the starter's thread while no worker receives, so fn must make no announced call. A call
// that init has no other use for wakes the worker.
func (s *notifyBackend) change(fn func() error) error {
	for range pauseTries {
		_ = unix.PtraceSeize(0)
		select {
		case <-s.pause:
			err := fn()
			s.pause <- struct{}{}
			return err
		case <-time.After(pauseWait):
		}
	}
	return errBusy
}

// replace closes all listeners and gives the starter a new one. Within change, while no process runs.
//
// Expected errors: errBusy, and nothing has changed.
func (s *notifyBackend) replace(rules []Rule) error {
	for waited := time.Duration(0); s.layer.answering.Load() > 0; waited += time.Millisecond {
		if waited > 3*LookEvery { // by then a detached call has noticed that its caller is gone
			return errBusy
		}
		time.Sleep(time.Millisecond)
	}
	for _, l := range s.all {
		_ = unix.Close(l.seccomp.FD()) // else listen fails
	}
	l, err := listen(rules)
	if err == nil {
		s.all, s.polled = nil, nil
		s.add(l)
	}
	return err
}

func (s *notifyBackend) heirs() []process { return heirs(s.layer.starter, true) }

func (*notifyBackend) actionFor(numbers) (uint32, bool) { return unix.SECCOMP_RET_USER_NOTIF, true }

func (s *notifyBackend) swap(base []Rule) (bool, error) {
	// The kernel looks for an older listener after nearly all other checks. One worker may be busy with a call of ours.
	if _, err := listen(base); !errors.Is(err, unix.EBUSY) || s.layer.answering.Load() > 1 {
		return false, nil
	}
	err := s.change(func() error { return s.replace(base) })
	if errors.Is(err, errBusy) {
		return false, nil
	}
	return true, err
}

func (s *notifyBackend) take(next *filters, theirs map[int]int) error {
	var sys *kernel.Sys
	var taken []*listener
	for p, numbers := range next.of {
		fd, err := sys.DupFrom(p.pid, theirs[p.pid])
		if err != nil {
			return err
		}
		seccomp := kernel.Listener(fd)
		taken = append(taken, &listener{seccomp, seccomp, numbers})
	}
	return s.change(func() error {
		for _, l := range taken {
			s.add(l)
		}
		return nil
	})
}

// Rules announce the calls that decide which processes the tracer is attached to.
func (*notifyBackend) Rules() []Rule {
	// A query has a null pointer. The test takes one of 2^29 addresses for null, too.
	sets := []Test{IsNot(1, 0)}
	for _, sig := range sigtrace.Synchronous() {
		sets = append(sets, IsNot(0, uint32(sig)))
	}
	rules := []Rule{On(unix.SYS_RT_SIGACTION, sets...)}
	for _, op := range []uint32{unix.PTRACE_TRACEME, unix.PTRACE_ATTACH, unix.PTRACE_SEIZE} {
		rules = append(rules, On(unix.SYS_PTRACE, Is(0, op)))
	}
	return rules
}

func (s *notifyBackend) Handle(c *Call) bool {
	switch tid, tracer := c.Thread.ID, s.layer.tracer; {
	case c.NR == unix.SYS_RT_SIGACTION:
		var action [2]uint64 // struct sigaction: handler, flags
		if !kernel.Traces(tid) && c.ReadWords(1, action[:]) == nil && sigtrace.Interrupts(tid, unix.Signal(c.Int(0)), action[0], action[1]) {
			tracer.Trace(tid)
		}
	case c.NR != unix.SYS_PTRACE:
		return false
	case c.Int(0) != unix.PTRACE_TRACEME:
		tracer.Yield(tid, c.Int(1))
	case tracer.YieldCaller(tid):
		c.Return(0, ptrace.Restart)
		return true
	}
	c.Continue()
	return true
}
