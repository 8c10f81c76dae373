package launch

import (
	"context"
	"errors"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// TestHeldUntilTheRelease: ranks that a recovery leaves stopped go on when their holder has let go
// of them meanwhile, and others stop for one that has come.
func TestHeldUntilTheRelease(t *testing.T) {
	var sent []unix.Signal
	h := &Holds{signal: func(_ context.Context, s unix.Signal) error { sent = append(sent, s); return nil }}
	do := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	h.Note(ByLease)
	stopped := h.Any()
	do(h.Drop(t.Context(), ByLease)) // the ranks are frozen: it is lost on them
	do(h.Settle(t.Context(), stopped))
	do(h.Settle(t.Context(), h.Any()))
	stopped = h.Any()
	h.Note(ByUser)
	do(h.Settle(t.Context(), stopped))
	if want := []unix.Signal{unix.SIGCONT, unix.SIGCONT, unix.SIGSTOP}; !slices.Equal(sent, want) {
		t.Errorf("sent %v, want %v", sent, want)
	}
}

// TestNoContinueWithoutALease: pod-init has stopped the ranks at its alarm, and the supervisor is about to
// take ByLease. Nothing continues them in between; they go on when that holder is dropped.
func TestNoContinueWithoutALease(t *testing.T) {
	var sent []unix.Signal
	overdue, ctx := true, t.Context()
	h := &Holds{signal: func(_ context.Context, s unix.Signal) error { sent = append(sent, s); return nil }, overdue: func() bool { return overdue }}
	h.Note(ByUser)
	for _, err := range []error{h.Lift(ctx), h.Continuing(func() error { return nil })} {
		if !errors.Is(err, ErrUnleased) {
			t.Errorf("continued: %v", err)
		}
	}
	if err := errors.Join(h.Drop(ctx, ByUser), h.Settle(ctx, true), h.admit(ctx), h.Take(ctx, ByLease)); err != nil {
		t.Fatal(err)
	}
	overdue = false
	if err := h.Drop(ctx, ByLease); err != nil {
		t.Fatal(err)
	}
	if want := []unix.Signal{unix.SIGSTOP, unix.SIGCONT}; !slices.Equal(sent, want) {
		t.Errorf("sent %v, want %v", sent, want)
	}
}
