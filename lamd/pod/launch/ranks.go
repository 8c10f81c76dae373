package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// InitPID returns the process number of pod-init, 0 before it runs.
func (p *Processes) InitPID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.init == nil {
		return 0
	}
	return p.init.PID()
}

// Ranks lists the ranks of the pod, in the order of Config.Local.
func (p *Processes) Ranks() []Rank {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make([]Rank, 0, len(p.ranks))
	for _, id := range p.cfg.Local {
		r := p.ranks[id]
		out = append(out, Rank{Rank: id, PID: r.proc.Outer, Inner: r.proc.Inner, Exit: r.exit})
	}
	return out
}

// Running returns the process numbers of the ranks that run.
func (p *Processes) Running() map[job.Rank]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := map[job.Rank]int{}
	for id, r := range p.ranks {
		if r.runs() {
			out[id] = r.proc.Outer
		}
	}
	return out
}

// Exits returns the exits of the ranks that have ended, in the order of Config.Local.
func (p *Processes) Exits() []job.Exit {
	var out []job.Exit
	for _, r := range p.Ranks() {
		if r.Exit != nil {
			out = append(out, *r.Exit)
		}
	}
	return out
}

// AllEnded reports whether every rank has ended.
func (p *Processes) AllEnded() bool { return len(p.Exits()) == len(p.cfg.Local) }

// PutBack sets the ranks back to an epoch; exits lists the ranks that had ended by then.
func (p *Processes) PutBack(exits []job.Exit) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.ranks {
		r.exit = nil
	}
	for _, e := range exits {
		p.ranks[e.Rank].exit = &e
	}
}

// Adopt takes over rebuilt ranks, whose PID and Inner are set, and the exits of the other ranks.
//
// Expected errors: those of pidfd_open(2).
func (p *Processes) Adopt(ranks []Rank, exits []job.Exit) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range ranks {
		fd, err := kernel.New(nil).PidfdOpen(r.PID) // always close-on-exec
		if err != nil {
			return fmt.Errorf("rank %d: %w", r.Rank, err)
		}
		*p.ranks[r.Rank] = rank{proc: pid1.Process{Outer: r.PID, Inner: r.Inner, Pidfd: os.NewFile(uintptr(fd), "pidfd")}}
	}
	for _, e := range exits {
		p.ranks[e.Rank].exit = &e
	}
	return nil
}

// Signal sends a signal to every running rank of the pod, and to nothing else:
// whether its children get it is up to the rank.
//
// Expected errors: those of pidfd_send_signal(2), but not that a rank has ended; ErrUnleased for SIGCONT.
func (p *Processes) Signal(sig unix.Signal) error {
	if sig == unix.SIGCONT {
		return p.Holds.Continuing(func() error { return p.signalRanks(sig) })
	}
	return p.signalRanks(sig)
}

// KillAll kills every process but pod-init, at once. If the ranks went first, the kernel would wake their stopped
// children with SIGHUP and SIGCONT, and traps would run. Without an answer from pod-init it kills only the ranks.
//
// Expected errors: as Signal.
func (p *Processes) KillAll(ctx context.Context) error {
	ctx, cancel := wait.WithTimeout(ctx, time.Second)
	defer cancel()
	if p.signalAll(ctx, unix.SIGKILL) == nil {
		return nil
	}
	return p.signalRanks(unix.SIGKILL)
}

func (p *Processes) signalRanks(sig unix.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for id, r := range p.ranks {
		if !r.runs() {
			continue
		}
		err := unix.PidfdSendSignal(pid1.FD(r.proc.Pidfd), sig, nil, 0)
		if err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("signal rank %d: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

// signalAll sends a signal to every process of the pod.
func (p *Processes) signalAll(ctx context.Context, sig unix.Signal) error {
	p.mu.Lock()
	init := p.init
	p.mu.Unlock()
	if init == nil {
		return nil
	}
	_ = init.Process.Signal(unix.SIGCONT) // it may have been stopped; if it has ended, the call reports that
	return initFailure(init.Signal(ctx, sig))
}
