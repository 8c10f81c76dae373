package ptrace

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Landlock(7) confines a thread permanently, with everything that it starts, and no file or call
// reports this. But a confined thread may not inspect processes outside, and a thread can be
// confined at most kernel.MaxLandlock times. Testing the first is cheap, and proves that a thread
// is unconfined where nothing else prevents the inspection; testing the second is conclusive.

// LandlockTrial tells a filter that a landlock_restrict_self(2) is this test, in its unused third argument.
const LandlockTrial = 0x6c616d70

// LandlockAsk is the query of a batch for the confinement of a thread.
type LandlockAsk struct {
	th   *Thread
	look *Call // inspects pid 1 of the namespace; nil where that would prove nothing
	able bool  // it has what a thread needs to confine itself
	root bool  // a program that root executes would have that
}

// AskLandlock makes the thread of b inspect the first process of its pid namespace. st is the
// thread's status from /proc. Without Landlock in the kernel it returns nil.
func AskLandlock(b *Batch, st *procfs.Status) *LandlockAsk {
	if !kernel.HasLandlock() {
		return nil
	}
	const admin = 1 << unix.CAP_SYS_ADMIN
	q := &LandlockAsk{th: b.th, able: st.NoNewPrivs || st.CapPrm&admin != 0, root: st.CapBnd&admin != 0}
	if len(st.NSTgid) > 0 && st.NSTgid[len(st.NSTgid)-1] != 1 { // a process may always inspect itself
		q.look = b.Call(unix.SYS_KCMP, uint64(st.Inner()), 1, kernel.KcmpFS) //nolint:gosec // an id
	}
	return q
}

// Confined reports whether the thread is confined by Landlock more than we are. Call
// it after the batch was run.
//
// Expected errors: as for Fork, without ErrReaper.
func (q *LandlockAsk) Confined(ctx context.Context, f *Frozen) (bool, error) {
	if q == nil || q.look != nil && q.look.Err() == nil {
		return false, nil
	}
	if !q.able { // an ancestor may have been able to, and dropped the right
		if alone, err := oneUser(f.PID, q.root); err != nil || alone || q.th.TID != f.PID {
			return false, err
		}
	}
	depth, err := f.landlockDepth(ctx, q.th)
	if errors.Is(err, unix.EAGAIN) && !q.able {
		return false, nil // its user may have no more processes; only root could have confined it, before it gave up its rights
	}
	if err != nil {
		return false, errorf(f.PID, "find out whether Landlock confines thread %d: %w", q.th.TID, err)
	}
	if depth == 0 {
		return false, nil
	}
	ours, err := kernel.LandlockDepth()
	return depth > ours, err
}

// oneUser reports whether process pid is in a single-user user namespace whose user cannot get
// CAP_SYS_ADMIN there, as in pods and under lam proc run: only the first process of the namespace
// has that capability. root says that root could get it.
// Source: user_namespaces(7), capabilities(7).
func oneUser(pid int, root bool) (bool, error) {
	ids, err := procfs.UIDMap(pid)
	return len(ids) == 1 && ids[0].Count == 1 && (ids[0].Inside != 0 || !root), err
}

// landlockDepth counts how many times thread th is confined. The thread forks a temporary process
// that shares its memory and confines itself until the kernel refuses.
func (f *Frozen) landlockDepth(ctx context.Context, th *Thread) (depth int, err error) {
	if err := f.ensureStub(ctx, th); err != nil {
		return 0, err
	}
	helper, err := f.forkFrom(ctx, &Batch{f: f, th: th, addr: f.stub + stubData}, forkEvents, unix.CLONE_VM|unix.CLONE_FILES)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, helper.Kill(), twice(func() error { return f.reapHelpers(ctx) })) }()
	b := &Batch{f: helper, th: helper.Leader(), addr: f.stub + stubData}
	needed := []*Call{
		b.Call(unix.SYS_CLOSE_RANGE, 0, uint64(^uint32(0)), unix.CLOSE_RANGE_UNSHARE), // so that the rules get number 0
		b.Call(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
		b.Call(unix.SYS_LANDLOCK_CREATE_RULESET, b.Words(1), 8, 0),
	}
	confine := make([]*Call, kernel.MaxLandlock+1)
	for i := range confine {
		confine[i] = b.Call(unix.SYS_LANDLOCK_RESTRICT_SELF, 0, 0, LandlockTrial)
	}
	if err := b.RunAll(ctx); err != nil {
		return 0, err
	}
	for _, c := range needed {
		if err := c.Err(); err != nil {
			return 0, err
		}
	}
	for n, c := range confine {
		switch errno := Errno(c.Ret); {
		case errno == unix.E2BIG:
			return kernel.MaxLandlock - n, nil
		case errno != 0:
			return 0, c.Err()
		}
	}
	return 0, fmt.Errorf("it can be confined more than %d times", kernel.MaxLandlock)
}
