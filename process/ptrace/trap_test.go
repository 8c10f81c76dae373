package ptrace

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/progtest"
)

// TestIgnoredTrapStaysIgnored single-steps, injects and forks, with each call failing once.
func TestIgnoredTrapStaysIgnored(t *testing.T) {
	p := start(t, build(t, "notrap"))
	maps, err := procfs.Maps(p.pid())
	if err != nil {
		t.Fatal(err)
	}
	vdso := maps[slices.IndexFunc(maps, func(m procfs.Map) bool { return m.Path == "[vdso]" })].Range
	var fault progtest.Fault
	tr := newTracer(t, fault.Hook)
	for _, act := range []func(context.Context, *Frozen) error{
		func(ctx context.Context, f *Frozen) error { return f.LeaveVDSO(ctx, vdso) },
		func(ctx context.Context, f *Frozen) error {
			child, err := f.Fork(ctx)
			if err != nil {
				return err
			}
			return child.Kill()
		},
	} {
		for n, hit := 1, "first"; hit != ""; n++ {
			f := freezeIn(t, tr, p.pid(), vdso)
			fault.Arm(n)
			err := errors.Join(act(testCtx(t), f), f.Thaw(testCtx(t)))
			if hit = fault.Arm(0); hit == "" && err != nil {
				t.Fatal(err)
			}
			if !f.ignoresTrap() {
				t.Fatalf("call %d (%s): SIGTRAP is not ignored any more", n, hit)
			}
		}
	}
	p.finish()
}

// TestContinuedDuringLastCall has SIGCONT arrive during the last injected call before a thaw.
func TestContinuedDuringLastCall(t *testing.T) {
	p := start(t, build(t, "count"))
	tr, ctx := newTracer(t, nil), testCtx(t)
	f, err := tr.Freeze(ctx, p.pid())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Prepare(ctx), f.Settle(ctx)); err != nil {
		t.Fatal(err)
	}
	ret, err := onThread(tr, func() (int64, error) {
		return f.step(ctx, f.Leader(), unix.SYS_KILL, uint64(f.PID), uint64(unix.SIGCONT))
	})
	if err := errors.Join(err, f.Thaw(ctx)); err != nil || ret != 0 {
		t.Fatalf("kill returned %d, %v", ret, err)
	}
	p.finish()
}

// TestContinuedDuringExec has SIGCONT arrive before the step out of execve.
func TestContinuedDuringExec(t *testing.T) {
	path := build(t, "count")
	p := start(t, path)
	armed := false
	tr := newTracer(t, func(op string, pid int) unix.Errno {
		if armed && op == "ptrace singlestep" {
			armed = false
			if err := unix.Kill(pid, unix.SIGCONT); err != nil {
				t.Error(err)
			}
		}
		return 0
	})
	ctx := testCtx(t)
	f, err := tr.Freeze(ctx, p.pid())
	if err != nil {
		t.Fatal(err)
	}
	child, err := f.CloneProcess(ctx, CloneArgs{Flags: unix.CLONE_PARENT})
	if err != nil {
		t.Fatal(err)
	}
	err = child.Prepare(ctx)
	armed = true
	if err := errors.Join(err, child.Exec(ctx, path, []string{path}, nil), child.Prepare(ctx), child.Kill(), f.Thaw(ctx)); err != nil {
		t.Fatal(err)
	}
	p.finish()
}

// freezeIn freezes a process at a moment at which it executes code in r.
func freezeIn(t *testing.T, tr *Tracer, pid int, r kernel.Range) *Frozen {
	t.Helper()
	for ctx := testCtx(t); ; {
		f, err := tr.Freeze(ctx, pid)
		if err != nil {
			t.Fatal(err)
		}
		if r.Contains(arch.PC(&f.Leader().Regs)) {
			return f
		}
		if err := f.Thaw(ctx); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Microsecond) // lets it run
	}
}
