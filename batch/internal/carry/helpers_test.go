package carry

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

func nobody(string) {}

func command(words ...string) job.Program {
	return job.Program{Argv: words, Dir: "/w", Env: []string{"SECRET=1"}}
}

func say(t *testing.T, w io.Writer, text string) {
	t.Helper()
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
}

func closeStep(t *testing.T, s *ledger.Step) {
	t.Helper()
	if err := errors.Join(s.Save(), s.Close()); err != nil {
		t.Fatal(err)
	}
}

// over is a batch system that knows of no job.
type over struct{ system.System }

func (over) Query(context.Context, system.Identity) (system.Status, error) {
	return system.Status{Ended: true}, nil
}

func (over) Resuming(context.Context, system.Kind, string) ([]system.Identity, error) {
	return nil, nil
}
