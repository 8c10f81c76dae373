package launch

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/process/ptrace"
)

// Holder names a reason to keep the ranks stopped outside of a checkpoint or recovery.
type Holder string

// The reasons.
const (
	ByLease Holder = "lease"
	ByUser  Holder = "user"
	ByEnd   Holder = "end"
	ByPeer  Holder = "peer" // another pod has died, and the ranks must not see their connections end
)

// Holds stops the ranks for as long as there is a Holder, and they notice only the time.
//
// It uses SIGSTOP, sent by pod-init to everything in its pid namespace, and not ptrace: it must work while the
// tracer is busy or stuck, it must cover processes that the tracer does not know, and it must last. A rank that spins
// is stopped at its next return to user space. Run ends the stop (continue.go). Safe for concurrent use.
type Holds struct {
	procs *Processes
	wake  chan struct{} // makes Run look

	// turn is held while processes are continued, or released by a recovery. It is taken before mu.
	turn   sync.Mutex
	helped uint64 // the last pid1.Stop that has ended for all but the engine's processes; guarded by turn

	mu     sync.Mutex // guards below, and the order of signals
	set    map[Holder]bool
	lately bool // there was a holder since Freezing
	// asleep means that nothing runs in the pod yet, so pod-init is not asked to send signals. It
	// could not answer while it waits for the file server of a program or its directory.
	asleep  bool
	stopped bool         // the processes may have had a SIGSTOP of ours that is not undone
	stay    map[int]bool // those that the job itself has stopped; nil until that is known for this stop
	frozen  []int        // likewise, among those that the engine has frozen
}

// signalTimeout bounds the sending of a signal through pod-init.
const signalTimeout = 2 * time.Second

// Take stops the ranks; repeating it is harmless and stops late children.
func (h *Holds) Take(ctx context.Context, who Holder) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.add(who)
	return h.send(ctx, unix.SIGSTOP)
}

// Note adds a holder without a signal, before Release or the start of the ranks.
func (h *Holds) Note(who Holder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.add(who)
}

func (h *Holds) add(who Holder) { h.set[who], h.stopped, h.lately = true, true, true }

// Drop removes a holder. If it was the last, the ranks soon go on.
func (h *Holds) Drop(who Holder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.set, who)
	h.wakeRun()
}

func (h *Holds) wakeRun() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// admit lets the first processes of the pod run; they were started stopped. If there are holders,
// the processes stay stopped until the last is dropped: they must not see the pod without its
// network, nor compute without a lease.
func (h *Holds) admit(ctx context.Context) error {
	h.turn.Lock()
	defer h.turn.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.asleep, h.stopped, h.stay = false, h.held(), nil
	if h.stopped {
		h.stay = map[int]bool{}
		return h.send(ctx, unix.SIGSTOP)
	}
	return h.send(ctx, unix.SIGCONT) // they have no handlers yet
}

// held reports whether the ranks have to stay stopped. The alarm of pod-init precedes the holder ByLease.
func (h *Holds) held() bool { return len(h.set) > 0 || h.unleased() }

func (h *Holds) unleased() bool { return h.procs.cfg.Overdue != nil && h.procs.cfg.Overdue() }

// Continuing calls f, which continues ranks in its own way, unless their lease has run out.
//
// Expected errors: ErrUnleased; those of f.
func (h *Holds) Continuing(f func() error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.set[ByLease] || h.unleased() {
		return ErrUnleased
	}
	return f()
}

// ErrUnleased refuses to continue ranks.
var ErrUnleased = fmt.Errorf("the lease of the pod has run out: %w", podapi.ErrRetry)

// Freezing is called before the engine freezes the ranks, and the returned function with what it has frozen. That reports
// whether they were held meanwhile: an image would keep them stopped, and nothing would continue them.
func (h *Holds) Freezing() (held func([]*ptrace.Frozen) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lately = h.stopped; !h.stopped {
		h.frozen = nil
	}
	return func(frozen []*ptrace.Frozen) bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.lately || h.unleased() {
			return true
		}
		h.frozen = stoppedAmong(frozen)
		return false
	}
}

// stoppedAmong returns the processes that will be in a group stop after their thaw.
func stoppedAmong(frozen []*ptrace.Frozen) (pids []int) {
	for _, f := range frozen {
		if f.GroupStop != 0 || f.StopBy != 0 {
			pids = append(pids, f.PID)
		}
	}
	return pids
}

// Release calls release, which lets the frozen processes of a recovery go; with still, it must leave them stopped.
//
// Expected errors: those of release and of pod-init.
func (h *Holds) Release(ctx context.Context, frozen []*ptrace.Frozen, release func(still bool) error) error {
	h.turn.Lock()
	defer h.turn.Unlock()
	defer h.wakeRun()
	h.mu.Lock()
	h.frozen, h.stay = stoppedAmong(frozen), nil
	still, err := h.stopped, error(nil)
	if still {
		h.stay = map[int]bool{}
		for _, pid := range h.frozen {
			h.stay[pid] = true
		}
		err = h.send(ctx, unix.SIGSTOP)
	}
	h.mu.Unlock()
	if err != nil {
		return err
	}
	return release(still)
}

// Any reports whether there is a holder, or the ranks have not gone on since the last one.
func (h *Holds) Any() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stopped
}

func (h *Holds) send(ctx context.Context, sig unix.Signal) error {
	if h.asleep {
		return nil
	}
	ctx, cancel := wait.WithTimeout(ctx, signalTimeout)
	defer cancel()
	if err := h.procs.signalAll(ctx, sig); err != nil {
		return fmt.Errorf("signal %v to the pod: %w", sig, err)
	}
	return nil
}
