package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/process/ptrace"
)

// CheckBack refuses a frozen process that has done something irreversible since it was in state
// want: it has executed a program, started a session, dropped rights, lowered a hard limit or
// confined itself. CheckBack leaves the process unchanged, so call it before the first change.
// If lampause may have set no_new_privs meanwhile, it sets that in want, too.
//
// Expected errors: one that names what the process has done; those of CheckFree.
func CheckBack(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	return f.Tracer().Do(func() error {
		have := &image.Process{}
		if err := readProcess(f, have); err != nil {
			return err
		}
		if err := cmp.Or(CheckKnown(want), sameBirth(have, want), checkRoot(f.PID, have, want)); err != nil {
			return err
		}
		if err := CheckFree(ctx, f); err != nil { // before the rights: a user of Landlock has to drop some of them, too
			return err
		}
		if err := checkFilters(f, want); err != nil {
			return err
		}
		if ptrace.Refiltered(f) {
			for _, t := range want.Threads {
				if t.Rights != nil {
					t.Rights.NoNewPrivs = true
				}
			}
		}
		if err := checkRights(ctx, f, want); err != nil {
			return err
		}
		return checkLimits(ctx, f, have.Rlimits, want.Rlimits)
	})
}

// sameBirth compares what only execve(2) and setsid(2) change. Names of programs do not
// count, as an upgrade changes them; and the kernel places the same program elsewhere
// when it is executed again.
func sameBirth(have, want *image.Process) error {
	places := func(m *image.MM) [4]uint64 { return [4]uint64{m.StartCode, m.EndCode, m.StartBrk, m.StartStack} }
	if places(&have.MM) != places(&want.MM) {
		return fmt.Errorf("it has executed %s since the checkpoint, and that cannot be taken back", have.Exe.Path)
	}
	if have.SID != want.SID {
		return errors.New("it has begun a session since the checkpoint, and cannot leave it")
	}
	return nil
}

// checkRights refuses threads that cannot regain the rights in want. A thread that has ended is
// recreated with the rights of the first thread.
func checkRights(ctx context.Context, f *ptrace.Frozen, want *image.Process) error {
	live, err := byInnerID(f)
	if err != nil {
		return err
	}
	for i := range want.Threads {
		t := &want.Threads[i]
		if t.Rights == nil {
			continue
		}
		have, err := f.Rights(ctx, cmp.Or(live[t.TID], f.Leader()))
		if err != nil {
			return err
		}
		if !ptrace.RightsReach(have, t.Rights) {
			return fmt.Errorf("thread %d has given up rights since the checkpoint, and cannot get them back (%s)", t.TID, ptrace.RightsDiffer(have, t.Rights))
		}
	}
	return nil
}

// checkLimits refuses hard limits that were lowered and may not be raised. Raising needs
// CAP_SYS_RESOURCE in the initial user namespace, and a process cannot see whether it has that. So
// checkLimits tries to raise the limit, and then reverts it.
func checkLimits(ctx context.Context, f *ptrace.Frozen, have, want []image.Rlimit) error {
	for _, now := range have {
		k := slices.IndexFunc(want, func(l image.Rlimit) bool { return l.Resource == now.Resource })
		if k < 0 || want[k].Max <= now.Max {
			continue
		}
		name, raised := limits.Name(now.Resource), now
		raised.Max = want[k].Max
		err := setLimit(ctx, f, f.Leader(), raised)
		if errors.Is(err, unix.EPERM) {
			return fmt.Errorf("its hard limit %s is %d, lower than at the checkpoint, and may not be raised", name, now.Max)
		}
		if err = errors.Join(err, setLimit(ctx, f, f.Leader(), now)); err != nil {
			return fmt.Errorf("limit %s: %w", name, err)
		}
	}
	return nil
}
