package procfs

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// What nobody could read of a process that has ended is told as that.
func TestReadingAfterTheEnd(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "true")
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	_, err := ReadStatus(cmd.Process.Pid)
	if !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), "no such process") {
		t.Errorf("%v", err)
	}
	if _, err := Tree(cmd.Process.Pid); !errors.Is(err, os.ErrNotExist) || !strings.HasSuffix(err.Error(), ": no such process") {
		t.Errorf("its tree: %v", err)
	}
	if _, err := Read(os.Getpid(), "nothing"); err == nil || strings.Contains(err.Error(), "no such process") {
		t.Errorf("a file that is not there, of a process that is: %v", err)
	}
}

// Two programs that want the same processor wait for each other.
func TestWaited(t *testing.T) {
	var pids []int
	for range 2 {
		cmd := exec.CommandContext(t.Context(), "taskset", "-c", "0", "sh", "-c", "while :; do :; done")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() }) // killed by the context
		pids = append(pids, cmd.Process.Pid)
	}
	for _, pid := range pids {
		for s := (Schedstat{}); s.Waited < 10*time.Millisecond; time.Sleep(time.Millisecond) {
			var err error
			if s, err = ReadSchedstat(pid); err != nil || t.Context().Err() != nil {
				t.Fatal(err)
			}
		}
	}
}
