package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/placement"
	"github.com/lampause/lampause/process/ptrace"
)

// Left is a difference that could not be removed.
type Left struct {
	What  string // names it, with the reason where that is known
	Speed bool   // it affects only performance, not behaviour
	// Shared means that outside processes may have changed it, for example the offset of a file
	// that they write through the same description.
	Shared bool
	// Denied means that the kernel refused the change, as it does without a privilege.
	Denied bool
}

// Note returns l as a note for the user, with prefix before its text.
func (l Left) Note(prefix string) job.Note {
	kind := job.NoteState
	switch {
	case l.Shared:
		kind = job.NoteFile
	case l.Speed, l.Denied:
		kind = job.NoteAttribute
	}
	return job.Note{Kind: kind, Text: prefix + l.What}
}

// errUnsettled is the reason of a difference that only a second look has shown. Tests search
// for its text: see progtest.WantSettled.
var errUnsettled = errors.New("it does not stay as it was set")

// Restore changes the state of a frozen process to want. Its memory and descriptors must be in
// place, and its pid and everything else that is fixed at creation must be right. left names what
// still differs, with the reason where it is known.
//
// It can be called again after an error.
//
// Expected errors: those of ptrace.Batch.Run, with the kind of state; image.ErrMismatch for registers.
func Restore(ctx context.Context, f *ptrace.Frozen, want *image.Process) (left []Left, err error) {
	err = f.Tracer().Do(func() error {
		if err := stop(f, unix.Signal(want.Stopped)); err != nil {
			return err
		}
		if err := placement.Bind(ctx, f, want.Placement); err != nil {
			return err
		}
		threads, now, err := makeThreads(ctx, f, want)
		if err != nil {
			return err
		}
		if left, err = settle(ctx, f, threads, now); err != nil {
			return err
		}
		return setRegisters(ctx, f, threads, now)
	})
	return left, err
}

// stop arranges that a process that was stopped, as by job control, stays stopped when it is
// thawed, and that any other process runs. The signal used for this is dequeued with the other
// pending signals. A process that is already stopped continues and stops again: its parent may
// have been notified since the epoch, and would otherwise wait for the notification in vain.
func stop(f *ptrace.Frozen, by unix.Signal) error {
	f.LeaveStopped, f.StopBy = by != 0, by
	ptrace.ForgetStop(f.Threads)
	if f.GroupStop == 0 {
		return nil
	}
	if err := f.Tracer().Sys().Check("kill", f.PID); err != nil {
		return err
	}
	return unix.Kill(f.PID, unix.SIGCONT)
}

// settle applies changes until nothing differs. Differences that survive two attempts are left.
func settle(ctx context.Context, f *ptrace.Frozen, threads map[int]*ptrace.Thread, want *image.Process) (left []Left, err error) {
	var failed map[string]error
	for round := 0; ; round++ {
		have, err := Look(ctx, f)
		if err != nil {
			return nil, err
		}
		list := differences(have, want)
		if round > 0 {
			list = slices.DeleteFunc(list, func(c change) bool { return c.moving })
		}
		if len(list) == 0 {
			return nil, nil
		}
		if round == 2 {
			for _, c := range list {
				why := failed[c.what]
				left = append(left, Left{What: fmt.Sprintf("%s: %v", c.what, cmp.Or(why, errUnsettled)), Speed: c.speed, Denied: why != nil})
			}
			return left, nil
		}
		if failed, err = apply(ctx, f, threads, list); err != nil {
			return nil, err
		}
	}
}

// differences returns what turns have into want, in order. It is pure. Both have
// the same threads.
func differences(have, want *image.Process) []change {
	list := flushPending(have, want)
	for i := range want.Threads {
		t := &want.Threads[i]
		k := slices.IndexFunc(have.Threads, func(h image.Thread) bool { return h.TID == t.TID })
		if k >= 0 {
			list = append(list, thread(&have.Threads[k], t)...)
		}
	}
	for _, kind := range []func(have, want *image.Process) []change{
		actions, attributes, owners, intervalTimers, posixTimers, queuePending, resourceLimits, filters, rights,
	} {
		list = append(list, kind(have, want)...)
	}
	return list
}

// setRegisters sets the registers with which the threads resume.
func setRegisters(ctx context.Context, f *ptrace.Frozen, threads map[int]*ptrace.Thread, want *image.Process) error {
	if err := permitRegisters(ctx, f, want); err != nil {
		return err
	}
	for i := range want.Threads {
		t := &want.Threads[i]
		th := threads[t.TID]
		if err := setXState(ctx, f, th, t.XState); err != nil {
			return fmt.Errorf("thread %d: %w", t.TID, err)
		}
		f.SetRegs(th, kernel.FromWords(&t.Regs))
		f.SetLeft(th, time.Duration(t.LeftNS))
		f.SetSigMask(th, t.SigMask)
	}
	return nil
}
