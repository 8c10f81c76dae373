package witness_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/progtest"
)

// TestSignalsWithoutRestart: a program whose handlers lack SA_RESTART behaves as without a witness.
func TestSignalsWithoutRestart(t *testing.T) {
	prog := progtest.Build(t, "testdata/signals.c", "-pthread")
	ways := []string{"family", "blocking", "pipe", "backlog", "ignored", "fast", "stops", "exec", "leave"}
	if !kernel.InterceptsByPtrace() {
		ways = append(ways, "debugger")
	}
	for _, way := range ways {
		t.Run(way, func(t *testing.T) {
			for _, seen := range []bool{false, true} {
				p := newPod(t, t.TempDir(), seen)
				if seen {
					p.order(witness.Order{Op: witness.Begin, Epoch: 1})
				}
				if said := p.run(prog, way); said != "" {
					t.Errorf("witness %v: %s", seen, said)
				}
			}
		})
	}
}

// TestSignalsAcrossFreezes: no call fails while a process passes to the engine and back, and a
// stopped process stays stopped.
func TestSignalsAcrossFreezes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	p := newPod(t, t.TempDir(), true)
	x := p.start(progtest.Build(t, "testdata/signals.c", "-pthread"), "endless")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%v: %s", err, p.said())
		}
	}
	size := func() int64 {
		st, err := os.Stat(filepath.Join(p.dir, "young", "log"))
		if err != nil {
			return 0
		}
		return st.Size()
	}
	tracer := ptrace.NewTracer(nil)
	defer func() { _ = tracer.Close() }()
	for i := range 40 {
		for before := size(); size() == before; time.Sleep(time.Millisecond) {
			check(ctx.Err())
		}
		f, err := tracer.Freeze(ctx, x.Outer)
		check(err)
		f.LeaveStopped = i%4 == 0
		check(f.Thaw(ctx))
		if !f.LeaveStopped {
			continue
		}
		for range 2 {
			f, err = tracer.Freeze(ctx, x.Outer)
			check(err)
			if f.GroupStop != unix.SIGSTOP {
				t.Errorf("round %d: it was left stopped, and runs", i)
			}
			check(f.Thaw(ctx))
		}
		check(unix.Kill(x.Outer, unix.SIGCONT))
	}
	check(unix.Kill(-x.Outer, unix.SIGUSR1))
	if ws, err := p.Wait(ctx, x.Inner); err != nil || ws != 0 || p.said() != "" {
		t.Errorf("ended with %#x (%v): %s", uint32(ws), err, p.said())
	}
}

// TestFreezeThatTimesOut: while one thread cannot be stopped, the calls of the others continue.
func TestFreezeThatTimesOut(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	p := newPod(t, t.TempDir(), true)
	x := p.start(progtest.Build(t, "testdata/signals.c", "-pthread"), "vfork")
	stuck := filepath.Join(p.dir, "stuck")
	for unix.Access(stuck, unix.F_OK) != nil && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	tracer := ptrace.NewTracer(nil)
	defer func() { _ = tracer.Close() }()
	brief, stop := context.WithTimeout(ctx, 200*time.Millisecond)
	defer stop()
	if _, err := tracer.Freeze(brief, x.Outer); !errors.Is(err, kernel.ErrTimeout) && !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("freeze: %v, want a timeout", err)
	}
	if err := os.Remove(stuck); err != nil {
		t.Fatal(err)
	}
	if ws, err := p.Wait(ctx, x.Inner); err != nil || ws != 0 {
		t.Errorf("ended with %#x (%v): %s", uint32(ws), err, p.said())
	}
}
