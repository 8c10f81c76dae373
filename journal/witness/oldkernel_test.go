package witness_test

import (
	"testing"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/tier"
)

// TestInterruptibleCalls: the same promises hold where signals interrupt calls that a worker has
// received.
func TestInterruptibleCalls(t *testing.T) {
	tier.Engine(t)
	t.Setenv(kernel.WithoutEnv, "rhel9")
	t.Run("results", TestNobodyCanTell)
	t.Run("signals", TestSignalsWithoutRestart)
	t.Run("outside", TestChangesOutside)
	t.Run("debuggers can attach", func(t *testing.T) {
		p := newPod(t, t.TempDir(), true)
		p.order(witness.Order{Op: witness.Begin, Epoch: 1})
		if said := p.run("/bin/sed", "-n", "/TracerPid/{p;w copy\n}", "/proc/self/status"); said != "TracerPid:\t0\n" {
			t.Errorf("after an open for writing: %q", said)
		}
	})
	if tier.Turn(t, "once, freezes, writes, epochs, reads") {
		t.Run("once", TestOnce)
		t.Run("freezes", TestSignalsAcrossFreezes)
		t.Run("writes", TestWaysToWrite)
		t.Run("epochs", TestUpdatesAcrossEpochs)
		t.Run("reads", TestReadsGoOn)
	}
}
