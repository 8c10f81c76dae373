package kernel

import (
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// A tracer gets signals all the time: SIGCHLD from its tracees, SIGURG from the Go runtime. None may
// shorten the list of a tracee's queued signals.
func TestPeekSigInfoWhileTheTracerGetsSignals(t *testing.T) {
	const queued, realtime = 200, unix.Signal(40)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(t.Context(), "sleep", "60")
	cmd.SysProcAttr = &syscall.SysProcAttr{Ptrace: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	pid, tracer := cmd.Process.Pid, unix.Gettid()
	if _, err := unix.Wait4(pid, nil, 0, nil); err != nil { // stopped at its exec
		t.Fatal(err)
	}
	for range queued {
		if err := unix.Kill(pid, realtime); err != nil {
			t.Fatal(err)
		}
	}
	var done atomic.Bool
	var sender sync.WaitGroup
	sender.Go(func() {
		for !done.Load() {
			_ = unix.Tgkill(os.Getpid(), tracer, unix.SIGURG)
			_ = unix.Nanosleep(&unix.Timespec{Nsec: 20_000}, nil)
		}
	})
	defer sender.Wait()
	defer done.Store(true)
	for range 2000 {
		if list, err := New(nil).PeekSigInfo(pid, true); err != nil || len(list) != queued {
			t.Fatalf("%d of %d signals, %v", len(list), queued, err)
		}
	}
}
