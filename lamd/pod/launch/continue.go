package launch

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Freezer freezes as many of some processes as it can. hung are those that wait in the kernel.
type Freezer = func(ctx context.Context, pids []int) (frozen []*ptrace.Frozen, hung []int)

const (
	continueRetry = 20 * time.Millisecond // while the engine holds the ranks
	// hungLimit is how long a hold may last for a process that has a handler for SIGCONT and cannot be frozen, as when it
	// waits for a file server that the same outage has cut off.
	hungLimit = time.Minute
)

// Run continues the ranks whenever their last holder is gone, until ctx ends. betweenSteps keeps the engine from
// freezing or thawing them meanwhile.
func (h *Holds) Run(ctx context.Context, betweenSteps func(do func(Freezer) error) error) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-h.wake:
		}
		for began := time.Now(); h.due() && ctx.Err() == nil; {
			h.turn.Lock()
			err := betweenSteps(func(freeze Freezer) error { return h.continueAll(ctx, freeze, time.Since(began) < hungLimit) })
			h.turn.Unlock()
			if errors.Is(err, ErrGone) {
				break
			} else if err != nil {
				h.procs.cfg.Log.Warn().Err(err).Msg("the ranks may have noticed their stop, or are still stopped")
			}
			select {
			case <-h.wake:
			case <-time.After(continueRetry):
			}
		}
	}
}

// due reports whether the ranks are stopped without a reason.
func (h *Holds) due() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stopped && !h.asleep && !h.held()
}

// Await gives the ranks a moment to go on, unless they are held.
func (h *Holds) Await(ctx context.Context) {
	ctx, cancel := wait.WithTimeout(ctx, signalTimeout)
	defer cancel()
	for h.due() && wait.Sleep(ctx, time.Millisecond) {
	}
}

// stop is a pid1.Stop with the processes of the pod, by their numbers in this process' /proc.
type stop struct {
	pid1.Stop
	all  map[int]*procfs.Status // without pod-init, zombies, and those that the engine traces
	stay map[int]bool
	busy bool // the engine holds the ranks, or is still building them
}

func (s *stop) stays(pid int) bool { return s.stay[pid] }

// readStop describes the current stop. Ask due afterwards: end notices only later holders.
func (h *Holds) readStop(ctx context.Context) (*stop, error) {
	init, err := h.procs.client()
	if err != nil {
		return nil, err
	}
	ctx, cancel := wait.WithTimeout(ctx, signalTimeout)
	defer cancel()
	ranks := slices.Collect(maps.Values(h.procs.Running()))
	s := &stop{all: map[int]*procfs.Status{}, stay: map[int]bool{}, busy: len(ranks) == 0 && !h.procs.AllEnded()}
	if s.Stop, err = init.DescribeStop(ctx); err != nil {
		return nil, initFailure(err)
	}
	top, err := procfs.ReadStatus(init.PID())
	pids, terr := procfs.Tree(init.PID())
	if errors.Join(err, terr) != nil {
		return nil, ErrGone
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, pid := range pids[1:] {
		st, err := procfs.ReadStatus(pid)
		if err != nil || st.State == 'Z' && ptrace.Ended(pid) {
			continue
		}
		inner := st.NSPid[len(top.NSPid)-1]
		s.stay[pid] = slices.Contains(s.Stopped, inner) || slices.Contains(h.frozen, pid) && slices.Contains(s.Frozen, inner)
		if tracer, err := procfs.ReadStatus(st.TracerPid); st.TracerPid == 0 || err != nil || tracer.Tgid != os.Getpid() {
			s.all[pid] = st
		} else {
			s.busy = s.busy || slices.Contains(ranks, pid)
		}
	}
	if h.stay == nil { // once they have been frozen, pod-init takes them for continued
		h.stay = s.stay
	}
	s.stay = h.stay
	return s, nil
}

// continuePlainly sends SIGCONT to the processes that are left in s.
func (s *stop) continuePlainly() {
	for pid := range s.all {
		if !s.stay[pid] {
			_ = unix.Kill(pid, unix.SIGCONT) // it may have ended
		}
	}
}

// continueBlockers continues the processes without which others cannot be frozen, and removes them from s: servers of
// files, and children of vfork(2).
func (s *stop) continueBlockers(ctx context.Context, isServer func(pid int) bool) {
	for pid, st := range s.all {
		order, err := kernel.New(nil).Kcmp(pid, st.PPid, kernel.KcmpVM, 0, 0)
		if s.stay[pid] || (err != nil || order != 0) && !isServer(pid) {
			continue
		}
		if delete(s.all, pid); continueAlone(ctx, pid) != nil {
			_ = unix.Kill(pid, unix.SIGCONT) // it may have ended
		}
	}
}

func continueAlone(ctx context.Context, pid int) error {
	ctx, cancel := wait.WithTimeout(ctx, signalTimeout)
	defer cancel()
	tracer := ptrace.NewTracer(nil)
	defer func() { _ = tracer.Close() }() // nothing is frozen any more
	f, err := tracer.Freeze(ctx, pid)
	if err != nil {
		return err
	}
	return errors.Join(ptrace.Continue(ctx, []*ptrace.Frozen{f}, func(int) bool { return false }), f.Thaw(context.WithoutCancel(ctx)))
}

// continueAll makes one attempt to end the stop. With patient, a hung process that would notice a SIGCONT prevents that.
func (h *Holds) continueAll(ctx context.Context, freeze Freezer, patient bool) (err error) {
	s, err := h.readStop(ctx)
	if err != nil || !h.due() {
		return err
	}
	if s.busy { // the others may be helpers of the engine, which later starts some stopped
		if s.Serial != h.helped {
			s.continuePlainly()
		}
		h.helped = s.Serial
		return h.fenceAgain(ctx)
	}
	s.continueBlockers(ctx, h.procs.cfg.IsServer)
	frozen, hung := freeze(ctx, slices.Collect(maps.Keys(s.all)))
	defer func() { err = errors.Join(err, thawAll(context.WithoutCancel(ctx), frozen)) }()
	catches := func(pid int) bool { return s.all[pid].SigCgt>>(unix.SIGCONT-1)&1 != 0 }
	if patient && slices.ContainsFunc(hung, catches) || !h.due() {
		return h.fenceAgain(ctx)
	}
	for _, f := range frozen {
		delete(s.all, f.PID)
	}
	s.continuePlainly()
	return errors.Join(ptrace.Continue(ctx, frozen, s.stays), h.end(ctx, s, frozen))
}

// fenceAgain repeats the SIGSTOP of a holder that has come while processes were continued.
func (h *Holds) fenceAgain(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.held() {
		return nil
	}
	return h.send(ctx, unix.SIGSTOP)
}

// end ends a stop whose processes have been continued and are still frozen, unless a holder has come meanwhile.
func (h *Holds) end(ctx context.Context, s *stop, frozen []*ptrace.Frozen) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.held() {
		s.Serial-- // pod-init then stops them again
	}
	ctx, cancel := wait.WithTimeout(ctx, signalTimeout)
	defer cancel()
	ended := false
	init, err := h.procs.client()
	if err == nil {
		ended, err = init.EndStop(ctx, s.Stop)
	}
	if ended {
		h.stopped, h.stay, h.frozen = false, nil, stoppedAmong(frozen)
	}
	for _, f := range frozen {
		f.LeaveStopped = err != nil
	}
	return initFailure(err)
}

func thawAll(ctx context.Context, frozen []*ptrace.Frozen) error {
	errs := make([]error, len(frozen))
	ptrace.Each(frozen, func(i int, f *ptrace.Frozen) {
		if err := f.Thaw(ctx); !errors.Is(err, kernel.ErrGone) {
			errs[i] = err
		}
	})
	return errors.Join(errs...)
}

// FreezeHeld calls freeze, which freezes the ranks for a rollback whether they are held or not, and returns them. It undoes
// their stop, so that the rollback finds no trace of it.
//
// Expected errors: ErrUnleased; those of freeze and of pod-init.
func (h *Holds) FreezeHeld(ctx context.Context, freeze func() ([]*ptrace.Frozen, error)) error {
	h.turn.Lock()
	defer h.turn.Unlock()
	if h.unleased() {
		return ErrUnleased
	}
	if h.Any() {
		s, err := h.readStop(ctx)
		if err != nil {
			return err
		}
		s.continueBlockers(ctx, h.procs.cfg.IsServer)
	}
	frozen, err := freeze()
	if err != nil || !h.Any() {
		return errors.Join(err, h.fenceAgain(ctx))
	}
	s, err := h.readStop(ctx)
	if err == nil {
		err = ptrace.Continue(ctx, frozen, func(int) bool { return false })
	}
	if err != nil {
		return err
	}
	s.continuePlainly()
	return h.end(ctx, s, frozen)
}
