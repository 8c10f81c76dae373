package undo

import (
	"context"
	"errors"
	"testing"

	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// A restart that goes on without a witness drops the journals, which the next run needs.
func TestInterruptedOpen(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := Open(ctx, Absent(ctx.Err()), journal.Config{Dirs: []string{t.TempDir()}}, false)
	if !errors.Is(err, context.Canceled) || errors.Is(err, witness.ErrNone) {
		t.Errorf("got %v, want only the cancellation", err)
	}
}
