package sigtrace

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

const (
	// retry is how often the tracer tries to attach to threads that another tracer has.
	retry = 100 * time.Millisecond
	// waitLimit bounds every wait for the tracer's thread.
	waitLimit = 10 * time.Second
	// stopLimit is how long Reap waits for that thread, which may be attaching to a process whose execve(2) waits for Reap.
	stopLimit = time.Second
)

// Tracer is the tracer of an init. It lasts as long as the process. Safe for concurrent use.
type Tracer struct {
	announced func(nr uint64, args [6]uint64) bool
	editor    Editor
	calls     *Calls // nil unless it intercepts calls
	tid       int    // of its thread
	bell      *kernel.Bell
	served    sync.Map // thread id -> true; see Serves
	listening sync.Map // thread id -> true, while it is in a group stop

	mu     sync.Mutex
	posted []func()
	ticks  bool // the bell rings for moving

	sys     *kernel.Sys
	threads *ptrace.Resident
	// moving has the processes that are to be traced and may have threads that are not. Of all
	// others the kernel keeps track.
	moving map[int]*process

	delivered map[int]delivery   // by thread
	throttled map[int]*throttled // by thread
	forking   forking
	holds     map[int]*Hold // by thread
	holdsUsed bool
}

// Start starts the tracer. announced reports whether the filter announces a call.
//
// Precondition: the process is pid 1, and reaps by Reap alone.
func Start(announced func(nr uint64, args [6]uint64) bool, editor Editor) (*Tracer, error) {
	return start(announced, editor, nil)
}

func start(announced func(nr uint64, args [6]uint64) bool, editor Editor, calls *Calls) (*Tracer, error) {
	door, err := ptrace.NewDoor(waitLimit)
	if err != nil {
		return nil, fmt.Errorf("tracer: %w", err)
	}
	thread := ptrace.NewTracer(nil)
	t := &Tracer{
		announced: announced, calls: calls, threads: ptrace.NewResident(thread), editor: editor,
		moving: map[int]*process{}, delivered: map[int]delivery{}, throttled: map[int]*throttled{}, holds: map[int]*Hold{},
		forking: forking{inherited: map[int]uint64{}},
	}
	if calls != nil {
		calls.t, calls.own, t.threads.Filtered = t, map[int]ownFilters{}, map[int]bool{}
	}
	err = thread.Do(func() (err error) {
		t.tid = unix.Gettid()
		t.bell, err = kernel.NewBell()
		return errors.Join(err, os.WriteFile("/proc/thread-self/comm", []byte(ptrace.ResidentName+strconv.Itoa(door.Number)), 0))
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("tracer: %w", err), thread.Close())
	}
	go func() { _ = thread.Do(func() error { t.run(); return nil }) }() // ends with the process
	go door.Serve(t.serve)                                              // likewise
	return t, nil
}

// run is the tracer's thread. A stop wakes no other one.
func (t *Tracer) run() {
	for due := time.Now().Add(retry); ; {
		for _, fn := range t.takePosted() {
			fn()
		}
		if len(t.moving) > 0 && !time.Now().Before(due) {
			begin := time.Now()
			for _, p := range t.moving {
				t.advance(p)
			}
			due = begin.Add(max(retry, 4*time.Since(begin))) // a look at thousands of threads must leave time for their stops
		}
		if tid, ws := kernel.NextStop(t.maySleep()); tid != 0 {
			t.stopped(tid, ws)
		}
	}
}

// post has the tracer's thread call fn.
func (t *Tracer) post(fn func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.posted = append(t.posted, fn); len(t.posted) == 1 {
		t.bell.Ring()
	}
}

func (t *Tracer) takePosted() (all []func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if all, t.posted = t.posted, nil; len(all) > 0 {
		t.bell.Every(0)
		t.ticks = false
	}
	return all
}

// maySleep reports whether nothing is posted, and then sets the bell for the next retry.
func (t *Tracer) maySleep() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch moves := len(t.moving) > 0; {
	case len(t.posted) > 0:
		return false
	case moves && !t.ticks:
		t.bell.Every(retry)
	case !moves && t.ticks:
		t.bell.Every(0)
	}
	t.ticks = len(t.moving) > 0
	return true
}

// await posts fn and waits until done is called. It returns false if that takes too long.
func (t *Tracer) await(fn func(done func())) bool { return t.awaitWithin(waitLimit, fn) }

func (t *Tracer) awaitWithin(limit time.Duration, fn func(done func())) bool {
	ctx, done := context.WithTimeout(context.Background(), limit)
	defer done()
	t.post(func() { fn(done) })
	<-ctx.Done()
	return errors.Is(ctx.Err(), context.Canceled)
}

// leaveStop has the tracer's thread take the stop of a thread, and reports whether it has done so in time.
//
// A thread that calls execve(2) takes the id of the main thread. A request that was meant for the main thread would resume
// the new program unedited, but the kernel refuses it while nobody has taken the exec stop (kernel/ptrace.c,
// looks_like_a_spurious_pid). So the thread that makes the requests has to take the stops, too.
func (t *Tracer) leaveStop(tid int) bool {
	return t.awaitWithin(stopLimit, func(done func()) {
		ws, ok := kernel.StopOf(tid)
		if done(); ok {
			t.stopped(tid, ws)
		}
	})
}

// GroupStopped reports whether a thread is traced, and stopped as by SIGSTOP. A nil Tracer traces none.
func (t *Tracer) GroupStopped(tid int) bool {
	if t == nil {
		return false
	}
	_, stopped := t.listening.Load(tid)
	return stopped
}

// Reap returns the next child of init that has ended, or pid 0. It waits for no child. Call it after every
// SIGCHLD until it returns 0: it also passes the ends of tracees on to their parents, and their
// stops to the tracer. A nil Tracer only reaps.
func (t *Tracer) Reap() (int, unix.WaitStatus, error) {
	var sys *kernel.Sys
	for responds := t != nil; ; {
		pid, trapped, err := kernel.Waitable()
		if err != nil || pid == 0 {
			return 0, 0, err
		}
		if trapped && responds {
			responds = t.leaveStop(pid)
			continue
		}
		child := true
		if st, err := procfs.ReadStatus(pid); err == nil && st.TracerPid != 0 {
			child = st.PPid == 1 && st.Tgid == pid
		}
		ws, ok, err := sys.TryWait(pid)
		switch {
		case err != nil && !errors.Is(err, unix.ECHILD):
			return 0, 0, err
		case !ok: // the tracer was faster
			continue
		case t == nil:
		case ws.Stopped():
			t.post(func() { t.stopped(pid, ws) })
		default:
			t.post(func() { t.ended(pid) })
		}
		if child && !ws.Stopped() {
			return pid, ws, nil
		}
	}
}
