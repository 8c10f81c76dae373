package pid1

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Handler extends an init beyond this package; the format of questions and answers is up to it and
// the caller of Client.Ask. It is called on the thread that starts all processes, while none is
// being started. It returns the work that may take longer, which runs concurrently.
type Handler func(question []byte) (work func() (answer []byte, err error))

// Reaper returns the next child of init that has ended, or pid 0, without waiting. It is the
// caller's, because wait(2) also reports the tracees of a Handler. It is called after every
// SIGCHLD, on the same thread as the Handler.
type Reaper func() (pid int, status unix.WaitStatus, err error)

// Interception is asked before each start, on the same thread as the Handler. It returns a seccomp filter that only the new
// process gets, or nil. That process is then stopped as by SIGSTOP, and runs only after attach has succeeded.
type Interception func() (filter []unix.SockFilter, attach func(pid int) error)

// Hooks extend an init beyond this package. All are required.
type Hooks struct {
	Handle    Handler
	Reap      Reaper
	Intercept Interception
	// GroupStopped reports whether a tracee of the Handler is in a group stop, which /proc does not show.
	GroupStopped func(pid int) bool
	// DrawPID returns the id for a Spec with Drawn, or 0. The calling thread forks at once.
	DrawPID func() int
	// ListEnded returns procfs.PIDs.Ended.
	ListEnded func() []int
}

// Serve is the main loop of an init. It calls complete, which finishes the namespaces, and reports
// readiness through the socket sock. Then it starts processes on request, reaps all that end, and
// returns nil when the Client is gone. The processes outlive the Client, stopped, by the time that complete returns.
//
// Precondition: the process is pid 1 of its pid namespace, /proc is its own
// after complete, and no other goroutine waits for children.
//
// Expected errors: not pid 1; those of complete, which are also sent to the Client.
func Serve(ctx context.Context, sock int, complete func() (linger time.Duration, err error), hooks Hooks) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if os.Getpid() != 1 {
		return errors.New("not pid 1 of a pid namespace")
	}
	// The kernel would kill the others only after our exit, so they would see their intercepted calls fail.
	defer func() { _ = signalAll(unix.SIGKILL) }()
	runtime.GOMAXPROCS(max(minProcs, runtime.GOMAXPROCS(0))) // also ends automatic changes, which stop the world
	warmUp()
	defer runtime.KeepAlive(make([]byte, heapBallast))
	linger, err := complete()
	if err != nil {
		return errors.Join(err, send(sock, failure(err)))
	}
	if linger > 0 {
		defer lingerAfterClient(sock, linger)()
	}
	children := make(chan os.Signal, 16)
	signal.Notify(children, unix.SIGCHLD)
	defer signal.Stop(children)
	others := make(chan os.Signal, 1) // caught, not ignored: ignored signals would be inherited
	signal.Notify(others, unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGQUIT,
		unix.SIGUSR1, unix.SIGUSR2, unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU,
		// Sent by kill(2), these would crash a Go program. Init's own faults still do.
		unix.SIGABRT, unix.SIGBUS, unix.SIGFPE, unix.SIGILL, unix.SIGSEGV, unix.SIGSTKFLT, unix.SIGSYS, unix.SIGTRAP)
	defer signal.Stop(others)
	if err := send(sock, message{Ready: true}); err != nil {
		return fmt.Errorf("report: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	asks := make(chan ask)
	go readAsks(ctx, sock, asks) // ends with the socket, at the latest with the process
	timer, stops := alarm{rings: make(chan struct{})}, &stopper{groupStopped: hooks.GroupStopped}
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-children:
		case <-timer.rings:
			if err := timer.stopAll(stops); err != nil {
				return err
			}
		case a := <-asks:
			if errors.Is(a.err, ErrGone) {
				return nil
			}
			if a.err == nil && a.req.Op == opAsk {
				work := handleAsk(hooks.Handle, a)
				go work(sock) // ends with the process, if not before
			} else if err := answer(sock, a, &timer, stops, hooks); err != nil {
				return err
			}
		}
		if err := reap(sock, hooks.Reap); err != nil {
			return err
		}
	}
}

// spareThreads is how many threads init makes before it starts anything: enough for handlers that
// occupy some threads, or wait for disks.
const spareThreads = 24

// heapBallast is memory that is never touched, in bytes. It lets as much more garbage gather between collections: with
// init's small heap, they would take a quarter of the time of each intercepted call.
const heapBallast = 16 << 20

// minProcs keeps the threads of a Handler running while a fork occupies one P of the Go runtime.
const minProcs = 4

// warmUp makes threads and leaves them idle, so that the Go runtime needs no new one later: a
// thread created between the choice of a pid and the fork would take that pid, and keep it.
//
// It leaves the runtime's monitor, which runs no goroutine, with a large timer slack: while a Handler's threads go
// from one system call to the next, it would wake every 20 us.
func warmUp() {
	const monitorSlack = 2 * time.Millisecond
	usual := func() {}
	if ns, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err == nil && ns > 0 {
		usual = func() { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(ns), 0, 0, 0) } // it cannot fail
		kernel.SetTimerSlack(monitorSlack)
	}
	usual()
	var all, made sync.WaitGroup
	all.Add(1)
	for range spareThreads {
		made.Add(1)
		go func() {
			runtime.LockOSThread()
			usual()
			made.Done()
			all.Wait()
			runtime.UnlockOSThread()
		}()
	}
	made.Wait()
	all.Done()
}

// ask is a request with its descriptors, or the end of the socket.
type ask struct {
	req request
	fds []int
	err error
}

// readAsks receives requests until the Client is gone.
func readAsks(ctx context.Context, sock int, asks chan<- ask) {
	for {
		var a ask
		a.fds, a.err = receive(sock, &a.req)
		select {
		case asks <- a:
		case <-ctx.Done():
			return
		}
		if a.err != nil {
			return
		}
	}
}

// answer carries one request out and closes its descriptors.
func answer(sock int, a ask, timer *alarm, stops *stopper, hooks Hooks) error {
	if a.err != nil {
		return a.err
	}
	defer closeAll(a.fds)
	var m message
	var fds []int
	switch a.req.Op {
	case opSignal:
		m = failure(stops.signal(unix.Signal(a.req.Signal)))
	case opStop:
		file, err := MemoryFile("stop", stops.describe())
		if m = failure(err); err == nil {
			defer func() { _ = file.Close() }() // the client has its copy
			m.ID = a.req.ID
			return send(sock, m, FD(file))
		}
	case opEndStop:
		ended, err := stops.end(a.req.Serial)
		m = failure(err)
		m.Ended = ended
	case opAlarm:
		m = failure(timer.watch(a.fds))
	case opClocks:
		m = failure(enterClocks(a.req.Offsets))
	case opPIDs:
		pids, err := readPIDs()
		m = failure(err)
		m.PIDs, m.PIDs.Ended = pids, hooks.ListEnded()
	case opTmpfs:
		fd, err := kernel.MountDetached("tmpfs")
		if m = failure(err); err == nil {
			fds = []int{fd}
		}
	case opStart:
		pid, fd, err := start(a.fds, hooks)
		m = failure(err)
		if err == nil {
			m.PID, fds = pid, []int{fd}
		}
	default:
		m.Error = "unknown request " + strconv.Quote(string(a.req.Op))
	}
	m.ID = a.req.ID
	defer closeAll(fds)
	if err := send(sock, m, fds...); err != nil {
		return fmt.Errorf("answer: %w", err)
	}
	return nil
}

func signalAll(sig unix.Signal) error {
	if err := unix.Kill(-1, sig); !errors.Is(err, unix.ESRCH) { // there is no other process
		return err
	}
	return nil
}

// handleAsk calls the handler and returns a function that does the work and sends the answer.
func handleAsk(handle Handler, a ask) func(sock int) {
	var question []byte
	err := errors.New("question without a memory file")
	if len(a.fds) == 1 {
		err = readFile(a.fds[0], &question)
	}
	closeAll(a.fds)
	work := func() ([]byte, error) { return nil, err }
	if err == nil {
		work = handle(question)
	}
	return func(sock int) {
		answer, err := work()
		var file *os.File
		if err == nil {
			file, err = MemoryFile("answer", answer)
		}
		m := failure(err)
		m.ID = a.req.ID
		var fds []int
		if err == nil {
			defer func() { _ = file.Close() }() // the client has its copy
			fds = []int{FD(file)}
		}
		_ = send(sock, m, fds...) // fails when the client is gone; then init ends, too
	}
}

// failure turns err into a message; nil is success.
func failure(err error) message {
	if err == nil {
		return message{}
	}
	m := message{Error: err.Error()}
	var no syscall.Errno
	if errors.As(err, &no) {
		m.Errno = int(no)
	}
	return m
}

// reap collects the status of every child that has ended and reports it.
func reap(sock int, next Reaper) error {
	for {
		pid, ws, err := next()
		if err != nil || pid == 0 {
			return err
		}
		if err := send(sock, message{PID: pid, Exit: true, Status: uint32(ws)}); err != nil {
			return fmt.Errorf("report exit: %w", err)
		}
	}
}
