package batch

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/job"
)

// Output that was appended after the checkpoint stays, so the job does not end with 0.
func TestAppendedOutputIsAFinding(t *testing.T) {
	for added, want := range map[string]int{"": 0, "lam: a message\n": 0, "lam: a message\nstep 2\n": job.ExitInternal} {
		path := filepath.Join(t.TempDir(), "out")
		err := os.WriteFile(path, []byte("step 1\n"+added), 0o600)
		f, err2 := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		s := streams{files: []file{{File: f, path: path, appends: true, number: 1}}}
		notes := s.doubled(&Mark{Outputs: map[string]int64{path: 7}}, false)
		if got := job.Verdict(0, job.FilesUndo, notes); f.Close() != nil || got != want {
			t.Errorf("%q: exit status %d, want %d", added, got, want)
		}
	}
}
