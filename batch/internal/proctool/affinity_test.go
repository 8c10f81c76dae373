package proctool

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/cpus"
)

// TestRestartOnOtherProcessors: a program that never bound itself gets the processors of the restart,
// and keeps them when it is rolled back to the same image.
func TestRestartOnOtherProcessors(t *testing.T) {
	all, err := cpus.Usable()
	if err != nil || len(all) < 2 {
		t.Skipf("needs two processors: %v, %v", all, err)
	}
	w := newWorld(t)
	w.under = []string{"taskset", "-c", all[:1].String()}
	l := w.start("run", "sh", "-c", "echo ready; while :; do :; done")
	w.until("ready")
	if err := w.proc("checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt"); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	w.under = []string{"taskset", "-c", all[1:].String()}
	l = w.start("restart", "ckpt")
	moved := func(when string) {
		if got, err := cpus.Of(l.pid); !slices.Equal(got, all[1:]) {
			t.Errorf("after the %s: on %v, want %v: %v", when, got, all[1:], err)
		}
	}
	moved("restart")
	if err := w.proc("rollback", "--pid", pidArg(l), "ckpt"); err != nil {
		t.Fatal(err)
	}
	moved("rollback")
}
