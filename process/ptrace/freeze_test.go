package ptrace

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestFreezeOfDying has the process end between the first look at it and the
// attempt to attach, with a parent that does not take its status (as one that
// is frozen itself cannot): it is gone. The freeze looked at the zombie until
// its time was over.
func TestFreezeOfDying(t *testing.T) {
	p := start(t, build(t, "count"))
	killed := false
	tr := newTracer(t, func(op string, pid int) unix.Errno {
		if op != "ptrace seize" || killed {
			return 0
		}
		killed = true
		if err := unix.Kill(p.pid(), unix.SIGKILL); err != nil {
			t.Error(err)
		}
		for ctx := testCtx(t); ctx.Err() == nil; {
			if st, err := procfs.ReadStat(p.pid()); err != nil || st.State == 'Z' {
				break
			}
		}
		return 0
	})
	if _, err := tr.Freeze(testCtx(t), p.pid()); !errors.Is(err, kernel.ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
	if !killed {
		t.Error("nobody tried to attach")
	}
}

// TestGiveUpDying has the process end while a freeze of it fails: the end of its
// first thread is told when all others were waited for. It was waited for first.
func TestGiveUpDying(t *testing.T) {
	p := start(t, build(t, "count"))
	tids, err := procfs.Tasks(p.pid())
	if err != nil || len(tids) < 2 {
		t.Fatalf("threads %v, %v", tids, err)
	}
	seen := map[int]bool{}
	tr := newTracer(t, func(op string, tid int) unix.Errno {
		if op != "ptrace getregs" {
			return 0
		}
		if seen[tid] = true; len(seen) < len(tids) {
			return 0
		}
		if err := unix.Kill(p.pid(), unix.SIGKILL); err != nil {
			t.Error(err)
		}
		return unix.EIO
	})
	begin := time.Now()
	if _, err := tr.Freeze(testCtx(t), p.pid()); !errors.Is(err, unix.EIO) {
		t.Errorf("got %v, want EIO", err)
	}
	if time.Since(begin) >= waitLimit {
		t.Error("it waited for what cannot come")
	}
}

// A process whose first thread has ended runs on; one that was killed does not,
// whether its parent has taken its status or not.
func TestEnding(t *testing.T) {
	p := start(t, build(t, "first"))
	until := func(what string, ok func() bool) {
		t.Helper()
		for ctx := testCtx(t); !ok(); time.Sleep(time.Millisecond) {
			if ctx.Err() != nil {
				t.Fatal(what)
			}
		}
	}
	until("the first thread does not end", func() bool {
		st, err := procfs.ReadStat(p.pid())
		return err == nil && st.State == 'Z'
	})
	if procfs.Ending(p.pid()) {
		t.Error("it is said to end while a thread runs")
	}
	if err := unix.Kill(p.pid(), unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	until("its end is not seen", func() bool { return procfs.Ending(p.pid()) })
	_ = p.cmd.Wait() // killed
	if !procfs.Ending(p.pid()) {
		t.Error("it is said to run when it is gone")
	}
}

// TestStopDuringAFreeze: a lease that runs out in a checkpoint stops frozen ranks. The calls that end the
// freeze take that signal, and the ranks ran until it was sent again: long enough to write to a file.
func TestStopDuringAFreeze(t *testing.T) {
	path := build(t, "count")
	p, tr := start(t, path), newTracer(t, nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for round := range 20 {
		ctx := testCtx(t)
		f, err := tr.Freeze(ctx, p.pid())
		must(err)
		must(f.Prepare(ctx))
		must(unix.Kill(p.pid(), unix.SIGSTOP))
		maps, err := f.Maps()
		must(err)
		data := maps[slices.IndexFunc(maps, func(m procfs.Map) bool { return m.Path == path && m.Prot&unix.PROT_WRITE != 0 })]
		before, after := make([]byte, data.Len()), make([]byte, data.Len())
		must(f.ReadMem(data.Start, before))
		must(f.Thaw(ctx))
		waitState(t, p.pid(), 'T')
		must(f.ReadMem(data.Start, after))
		if !bytes.Equal(before, after) {
			t.Fatalf("round %d: the program has counted on", round)
		}
		must(unix.Kill(p.pid(), unix.SIGCONT))
	}
	p.finish()
}

// TestStopDuringAFailedFreeze is the same for a freeze that is given up. The calls that keep the timeouts of
// the program's waits take the signal, and it has to be pending again before the first thread is let go.
func TestStopDuringAFailedFreeze(t *testing.T) {
	p := start(t, build(t, "waits"), "600000")
	tids, err := procfs.Tasks(p.pid())
	if err != nil {
		t.Fatal(err)
	}
	for _, tid := range tids {
		waitState(t, tid, 'S')
	}
	ctx, cancel := context.WithCancel(testCtx(t))
	defer cancel()
	var read int
	var taken, detached, pending bool
	tr := newTracer(t, func(op string, _ int) unix.Errno {
		switch {
		case ctx.Err() != nil && !detached:
			st, err := procfs.ReadStatus(p.pid())
			pending = err == nil && st.ShdPnd&(1<<(unix.SIGSTOP-1)) != 0
			taken, detached = taken || !pending, op == "ptrace detach"
		case op == "ptrace getregs":
			if read++; read == len(tids) { // all threads are stopped
				_ = unix.Kill(p.pid(), unix.SIGSTOP) // else it is not pending below
				cancel()
			}
		}
		return 0
	})
	if _, err := tr.Freeze(ctx, p.pid()); !errors.Is(err, context.Canceled) || !taken || !detached {
		t.Fatalf("%v; a call took the signal: %t; detached: %t", err, taken, detached)
	}
	if !pending {
		t.Error("a thread was let go without the signal")
	}
	waitState(t, p.pid(), 'T')
}
