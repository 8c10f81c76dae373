package launch

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/wait"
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

// Holds stops the ranks for as long as there is a Holder.
//
// It uses SIGSTOP and SIGCONT, sent by pod-init to everything in its pid namespace,
// and not ptrace: it must work while the tracer is busy or stuck, it must cover
// processes that the tracer does not know (children of ranks), and it must last. A
// rank that spins is stopped at its next return to user space, at the latest by the
// timer tick, like any process. Frozen copies of ranks are not affected, as they
// never run. A program notices as much as of Ctrl-Z: EINTR from some calls, and
// SIGCONT if it asks for it. Safe for concurrent use.
type Holds struct {
	signal  func(context.Context, unix.Signal) error
	overdue func() bool // as in Config

	mu     sync.Mutex // guards below, and the order of signals
	set    map[Holder]bool
	lately bool // a holder was dropped since Freezing or Settle
	// asleep means that nothing runs in the pod yet, so pod-init is not asked to send signals. It
	// could not answer while it waits for the file server of a program or its directory.
	asleep bool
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

// Drop removes a holder, and lets the ranks go on if it was the last.
func (h *Holds) Drop(ctx context.Context, who Holder) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.set[who] {
		return nil
	}
	if len(h.set) == 1 {
		if err := h.send(ctx, unix.SIGCONT); err != nil {
			return err
		}
	}
	delete(h.set, who)
	h.lately = true
	return nil
}

// admit lets the first processes of the pod run; they were started stopped. If there are holders,
// the processes stay stopped until the last is dropped: they must not see the pod without its
// network, nor compute without a lease.
func (h *Holds) admit(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.asleep = false; len(h.set) > 0 {
		return nil
	}
	return h.send(ctx, unix.SIGCONT)
}

func (h *Holds) add(who Holder) {
	if h.set == nil {
		h.set = map[Holder]bool{}
	}
	h.set[who] = true
}

// Lift lets the ranks go on although they are held, for an operation that
// freezes them in its own way; Again stops them afterwards. Ranks that are held ByPeer stay stopped.
//
// Expected errors: ErrUnleased; those of pod-init.
func (h *Holds) Lift(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unleased() {
		return ErrUnleased
	}
	if len(h.set) == 0 || h.set[ByPeer] {
		return nil
	}
	return h.send(ctx, unix.SIGCONT)
}

// DropFrozen is Drop and Lift for ranks that are frozen for a rollback. The rollback discards their SIGCONT, so that
// they notice nothing.
func (h *Holds) DropFrozen(ctx context.Context, who Holder) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.set[who] {
		return nil
	}
	if err := h.send(ctx, unix.SIGCONT); err != nil {
		return err
	}
	delete(h.set, who)
	h.lately = h.unleased() // then no signal was sent
	return nil
}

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

func (h *Holds) unleased() bool { return h.overdue != nil && h.overdue() }

// Note adds a holder without a signal: the ranks are stopped already, or will be before they execute
// anything.
func (h *Holds) Note(who Holder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.add(who)
}

// Again stops the ranks if there is a holder.
func (h *Holds) Again(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.set) == 0 {
		return nil
	}
	return h.send(ctx, unix.SIGSTOP)
}

// Freezing is called before the ranks are frozen for a checkpoint. The returned function reports whether
// they were held since then: an image would keep them stopped, and nothing would continue them.
func (h *Holds) Freezing() (held func() bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lately = false
	return func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.lately || len(h.set) > 0
	}
}

// Settle stops or continues the ranks after a freeze, according to the current holders, which may
// have changed meanwhile; stopped means that they were left stopped. A tracer passes a SIGSTOP on
// when it detaches, possibly after the SIGCONT that was meant to end the stop.
func (h *Holds) Settle(ctx context.Context, stopped bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	stopped, h.lately = stopped || h.lately, false
	switch {
	case len(h.set) > 0:
		return h.send(ctx, unix.SIGSTOP) // also children that are no ranks
	case stopped:
		return h.send(ctx, unix.SIGCONT)
	}
	return nil
}

// Any reports whether there is a holder.
func (h *Holds) Any() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.set) > 0
}

func (h *Holds) send(ctx context.Context, sig unix.Signal) error {
	if h.asleep || sig == unix.SIGCONT && h.unleased() { // the alarm does not ring twice; dropping ByLease continues them
		return nil
	}
	ctx, cancel := wait.WithTimeout(ctx, signalTimeout)
	defer cancel()
	if err := h.signal(ctx, sig); err != nil {
		return fmt.Errorf("signal %v to the pod: %w", sig, err)
	}
	return nil
}
