package tree

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// shell starts a shell with two sleeping children, and returns a tree that has it as rank 3.
func shell(t *testing.T, sys *kernel.Sys) (g *Tree, pid int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "sleep 60 & sleep 60 & echo; wait")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return unix.Kill(-cmd.Process.Pid, unix.SIGKILL) }
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	g = New(sys, false)
	t.Cleanup(func() {
		g.Close()
		_ = cmd.Wait()
	})
	_, err = out.Read(make([]byte, 1))
	must(t, err)
	g.SetRanks([]Rank{{3, cmd.Process.Pid}})
	return g, cmd.Process.Pid
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func traced(t *testing.T, pid int) bool {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must(t, err)
	return !bytes.Contains(status, []byte("TracerPid:\t0\n"))
}

func TestFreezeAndThaw(t *testing.T) {
	g, pid := shell(t, nil)
	ended := exec.CommandContext(t.Context(), "true")
	must(t, ended.Run())
	g.SetRanks(append(g.Ranks(), Rank{4, ended.Process.Pid}))
	gone, err := g.Freeze(t.Context(), 0)
	must(t, err)
	procs := g.List()
	if !slices.Equal(gone, []job.Rank{4}) || len(procs) != 3 || !g.Holds() {
		t.Fatalf("ranks %v are gone, processes %v are frozen", gone, g.PIDs())
	}
	for i, parent := range []int{0, pid, pid} {
		if q := procs[i]; q.Parent != parent || q.Rank != 3 || !q.Kin || !traced(t, q.PID) {
			t.Errorf("process %d: %+v", i, q)
		}
	}
	obs := &Obstacles{}
	must(t, errors.Join(g.Check(obs), obs.Err(), g.Thaw(t.Context())))
	if g.Holds() || slices.ContainsFunc(g.PIDs(), func(pid int) bool { return traced(t, pid) }) {
		t.Error("a process is still frozen")
	}
	forgotten := 0
	procs[2].OnForget(func() { forgotten++ })
	if g.SetRanks(nil); forgotten != 1 || g.Known(pid) != nil {
		t.Errorf("the child of a replaced rank was forgotten %d times", forgotten)
	}
}

func TestFailedFreezeThawsAll(t *testing.T) {
	var root int
	g, root := shell(t, kernel.New(func(_ string, pid int) unix.Errno {
		if pid != root {
			return unix.EIO
		}
		return 0
	}))
	if _, err := g.Freeze(t.Context(), 0); !errors.Is(err, unix.EIO) || g.Holds() || traced(t, root) {
		t.Errorf("got %v; want EIO from a child, and its parent running", err)
	}
}

func TestRetryNeedsAllObstaclesTransient(t *testing.T) {
	q, obs, other := &Process{Rank: 1, PID: 7}, &Obstacles{Retry: true}, &Obstacles{Retry: true}
	obs.AddRetry(q, "busy")
	var no *Refusal
	if !errors.As(obs.Err(), &no) || !no.Retry {
		t.Errorf("a transient obstacle gives %+v", no)
	}
	other.Add(q, "a device")
	obs.Join(other)
	if !errors.As(obs.Err(), &no) || no.Retry || no.Error() != "pause: refused: rank 1 pid 7: a device (and 1 more)" {
		t.Errorf("with a permanent one: %+v", no)
	}
}

// Neither child is seized before the other one is about to be.
func TestChildrenAreFrozenAtTheSameTime(t *testing.T) {
	var parent, waiting atomic.Int32
	both := make(chan struct{})
	g, pid := shell(t, kernel.New(func(op string, pid int) unix.Errno {
		if op != "ptrace seize" || pid == int(parent.Load()) {
			return 0
		}
		if waiting.Add(1) == 2 {
			close(both)
		}
		select {
		case <-both:
			return 0
		case <-time.After(time.Minute):
			return unix.EIO
		}
	}))
	parent.Store(int32(pid))
	_, err := g.Freeze(t.Context(), 0)
	must(t, err)
	if len(g.List()) != 3 {
		t.Errorf("frozen: %v", g.PIDs())
	}
	must(t, g.Thaw(t.Context()))
}

// A freeze that makes progress may take longer than its limit.
func TestSlowFreeze(t *testing.T) {
	g, pid := shell(t, kernel.New(func(op string, _ int) unix.Errno {
		for i := 0; op == "ptrace seize" && i < 60; i++ { // as if other processes were stopped meanwhile
			progress.Made()
			time.Sleep(10 * time.Millisecond)
		}
		return 0
	}))
	if _, err := g.Freeze(t.Context(), 500*time.Millisecond); err != nil || !traced(t, pid) {
		t.Fatal(err)
	}
	must(t, g.Thaw(t.Context()))
}
