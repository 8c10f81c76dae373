package local

import (
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// TestEndedDespiteSignals: a signal does not end the wait for a holder. The agent of a batch job
// left then, and Slurm killed the holder before it had removed the node's files.
func TestEndedDespiteSignals(t *testing.T) {
	t.Run("pidfd", endedDespiteSignals)
	t.Setenv(kernel.WithoutEnv, string(kernel.Pidfd))
	t.Run("proc", endedDespiteSignals)
}

func endedDespiteSignals(t *testing.T) {
	holder := exec.CommandContext(t.Context(), "sleep", "1000")
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = holder.Wait() }() // killed
	fd, err := kernel.New(nil).PidfdOpen(holder.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(fd) }()
	if kernel.AwaitEnd(fd, 0) {
		t.Error("it counts as ended while it runs")
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	go func(tid int) {
		for range 50 {
			_ = unix.Tgkill(unix.Getpid(), tid, unix.SIGURG) // as Go's scheduler does
			time.Sleep(time.Millisecond)
		}
		_ = holder.Process.Kill()
	}(unix.Gettid())
	if !kernel.AwaitEnd(fd, time.Minute) {
		t.Error("the wait was over before the holder")
	}
}
