package proc

import (
	"os/exec"
	"testing"
	"time"
)

func TestSpinningInTheKernelIsNoProgressForEver(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "dd", "if=/dev/urandom", "of=/dev/null", "bs=16M")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed
	const looks = 3
	busy, credited := kernelWork(cmd.Process.Pid, looks*lookEvery), 0
	patient, seen := kernelWork(cmd.Process.Pid, time.Hour), 0
	for deadline := time.Now().Add(time.Minute); seen < 5*looks; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a long system call does not count as progress")
		}
		if patient() {
			seen++
		}
		if busy() {
			credited++
		}
	}
	if credited > looks {
		t.Errorf("%d looks count as progress, want %d at most", credited, looks)
	}
}
