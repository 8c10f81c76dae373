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
	"github.com/lampause/lampause/internal/proc"
)

const (
	// retry is how often the tracer tries to attach to threads that another tracer has.
	retry = 100 * time.Millisecond
	// waitLimit bounds every wait for the tracer's thread.
	waitLimit = 10 * time.Second
)

// Tracer is the tracer of an init. It lasts as long as the process. Safe for concurrent use.
type Tracer struct {
	announced func(nr uint64, args [6]uint64) bool
	tid       int // of its thread
	wake      int // eventfd

	mu     sync.Mutex
	posted []func()

	sys     *kernel.Sys
	threads *proc.Resident
	// moving has the processes that are to be traced and may have threads that are not. Of all
	// others the kernel keeps track.
	moving map[int]*process

	delivered map[int]delivery   // by thread
	throttled map[int]*throttled // by thread
	holds     map[int]*Hold      // by thread
	holdsUsed bool
}

// Start starts the tracer. announced reports whether the filter announces a call.
//
// Precondition: the process is pid 1, and reaps by Reap alone.
func Start(announced func(nr uint64, args [6]uint64) bool) (*Tracer, error) {
	wake, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("tracer: eventfd: %w", err)
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("tracer: socketpair: %w", err), unix.Close(wake))
	}
	thread := proc.NewTracer(nil)
	t := &Tracer{
		announced: announced, wake: wake, threads: proc.NewResident(thread),
		moving: map[int]*process{}, delivered: map[int]delivery{}, throttled: map[int]*throttled{}, holds: map[int]*Hold{},
	}
	err = thread.Do(func() error {
		t.tid = unix.Gettid()
		limit := unix.NsecToTimeval(int64(waitLimit))
		return errors.Join(unix.SetsockoptTimeval(pair[1], unix.SOL_SOCKET, unix.SO_SNDTIMEO, &limit),
			os.WriteFile("/proc/thread-self/comm", []byte(proc.ResidentName+strconv.Itoa(pair[1])), 0))
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("tracer: %w", err), thread.Close(), unix.Close(wake), unix.Close(pair[0]), unix.Close(pair[1]))
	}
	go func() { _ = thread.Do(func() error { t.run(pair[0]); return nil }) }() // ends with the process
	return t, nil
}

// run is the tracer's thread. The SIGCHLD of a stop usually interrupts its poll, which is the
// fastest way; if not, the stop arrives through Reap.
func (t *Tracer) run(borrowers int) {
	fds := []unix.PollFd{{Fd: int32(t.wake), Events: unix.POLLIN}, {Fd: int32(borrowers), Events: unix.POLLIN}} //nolint:gosec // descriptors
	for last := time.Now(); ; {
		timeout := -1
		if tid, ws, err := kernel.NextStop(); err == nil && tid != 0 {
			t.stopped(tid, ws)
			timeout = 0
		} else if len(t.moving) > 0 {
			timeout = int(retry.Milliseconds())
		}
		if n, err := unix.Poll(fds, timeout); err == nil && n > 0 {
			t.runPosted()
			if fds[1].Revents != 0 {
				t.accept(borrowers)
			}
		}
		if time.Since(last) >= retry {
			last = time.Now()
			for _, p := range t.moving {
				t.advance(p)
			}
		}
	}
}

// post has the tracer's thread call fn.
func (t *Tracer) post(fn func()) {
	t.mu.Lock()
	t.posted = append(t.posted, fn)
	t.mu.Unlock()
	_, _ = unix.Write(t.wake, kernel.Bytes([]uint64{1})) // the counter cannot overflow
}

func (t *Tracer) runPosted() {
	var count [8]byte
	_, _ = unix.Read(t.wake, count[:]) // fails if it is 0
	t.mu.Lock()
	all := t.posted
	t.posted = nil
	t.mu.Unlock()
	for _, fn := range all {
		fn()
	}
}

// await posts fn and waits until done is called. It returns false if that takes too long.
func (t *Tracer) await(fn func(done func())) bool {
	ctx, done := context.WithTimeout(context.Background(), waitLimit)
	defer done()
	t.post(func() { fn(done) })
	<-ctx.Done()
	return errors.Is(ctx.Err(), context.Canceled)
}

// Reap returns the next child of init that has ended, or pid 0, without waiting. Call it after every
// SIGCHLD until it returns 0: it also passes the ends of tracees on to their parents, and their
// stops to the tracer. A nil Tracer only reaps.
func (t *Tracer) Reap() (int, unix.WaitStatus, error) {
	var sys *kernel.Sys
	for {
		pid, err := kernel.Waitable()
		if err != nil || pid == 0 {
			return 0, 0, err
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
