package ledger

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
)

// TestKillAwaitsTheRemoval: a killed program removes its step file by file, and the step's lock may go first.
func TestKillAwaitsTheRemoval(t *testing.T) {
	l, err := Open(t.Context(), t.TempDir(), system.Job{ID: "7", Run: "1"})
	if err != nil {
		t.Fatal(err)
	}
	s, err := l.Claim(t.Context(), "", command("./a"), "", nobody)
	if err != nil {
		t.Fatal(err)
	}
	o, err := (&Stored{Dir: s.Dir}).Post(VerbKill)
	if err := errors.Join(err, s.Save()); err != nil {
		t.Fatal(err)
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := l.Locked(t.Context(), func() error {
		err := os.Remove(filepath.Join(s.Dir, "lock"))
		if _, err := o.Await(cancelled); !errors.Is(err, context.Canceled) {
			t.Errorf("during the removal: %v, want it to wait", err)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := o.Await(cancelled); err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("after a removal that was cut short: %v, want a failure", err)
	}
	if err := errors.Join(s.Forget(t.Context()), s.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := o.Await(cancelled); err != nil {
		t.Errorf("after the removal: %v", err)
	}
}
