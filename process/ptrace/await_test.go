package ptrace

import (
	"errors"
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

// A seized thread that was never interrupted stands for one whose interrupt got lost.
func TestSleeperIsInterruptedAgain(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed
	tracer, pid := NewTracer(nil), cmd.Process.Pid
	err := tracer.Do(func() error {
		if err := tracer.sys.Seize(pid, 0); err != nil {
			return err
		}
		_, err := awaitStop(tracer.sys, pid, pid, time.Now().Add(time.Minute), true)
		return err
	})
	if err = errors.Join(err, tracer.Close()); err != nil {
		t.Error(err)
	}
}
