package script

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/formattest"
)

// sparse returns a file of size bytes that begins with head.
func sparse(t *testing.T, head string, size int64) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "job.sh")
	formattest.Must(t, os.WriteFile(path, []byte(head), 0o600), os.Truncate(path, size))
	return path
}

func TestLargeFiles(t *testing.T) {
	for head, runs := range map[string]bool{
		"":                                     false,
		"#!/bin/sh\n":                          false,
		"x,y\n1,2\n":                           false,
		"#!/bin/sh\ntail -n +4 $0|tar x\nexit": true,
		"tail -n +3 $0|tar x\nexit\n":          true,
		"#!/usr/bin/python3\nPK\x03\x04":       true,
	} {
		s, err := Open([]string{sparse(t, head, 8<<30)})
		if (err == nil) != runs || len(s.text) > usualScript {
			t.Errorf("%q: %v, after %d bytes", head, err, len(s.text))
		}
	}
	fifo := filepath.Join(t.TempDir(), spoolName)
	formattest.Must(t, unix.Mkfifo(fifo, 0o600))
	if _, err := Open([]string{fifo}); err == nil {
		t.Error("a FIFO is taken for a script")
	}
}

// A large script of a job runs from a whole copy, and is recognised in the next run.
func TestLargeJobScript(t *testing.T) {
	text := "#!/bin/sh\necho a\nexit\n" + strings.Repeat("cGF5bG9hZA==\n", usualScript/10)
	for name, spooled := range map[string]string{"plain": text, "sealed": seal(text, "#!/bin/lam protect", Settings{})} {
		dir, path := t.TempDir(), sparse(t, spooled, int64(len(spooled)))
		spool := filepath.Join(filepath.Dir(path), "job_scripts", "1")
		formattest.Must(t, os.Mkdir(filepath.Dir(spool), 0o700), os.Rename(path, spool))
		s, err := Open([]string{spool})
		formattest.Must(t, err)
		s.Getenv = func(key string) string { return map[string]string{"JOB_SCRIPT": spool}[key] }
		_, _, first := s.Install(t.Context(), dir, false)
		_, _, next := s.Install(t.Context(), dir, true)
		if stored, err := os.ReadFile(filepath.Join(dir, spoolName)); string(stored) != text || errors.Join(err, first, next) != nil {
			t.Errorf("%s: %d of %d bytes are stored: %v", name, len(stored), len(text), errors.Join(err, first, next))
		}
		s.text = strings.Replace(s.text, "echo a", "echo b", 1)
		if _, _, err := s.Install(t.Context(), dir, true); err == nil {
			t.Errorf("%s: another script resumes", name)
		}
	}
}

func TestEndlessSubmission(t *testing.T) {
	zero, err := os.Open("/dev/zero")
	formattest.Must(t, err)
	huge, err := os.Open(sparse(t, "#!/bin/sh\n", 8<<30))
	formattest.Must(t, err)
	_, device := readSubmittedFile(zero)
	_, file := readSubmittedFile(huge)
	_, pipe := readSubmitted(io.MultiReader(strings.NewReader("#!/bin/sh\n"), zero), "-")
	if device == nil || file == nil || pipe == nil {
		t.Errorf("device: %v; file: %v; pipe: %v", device, file, pipe)
	}
	text := "#!/bin/sh\n" + strings.Repeat("true\n", usualScript/4)
	if got, err := readSubmitted(strings.NewReader(text), "-"); got != text {
		t.Errorf("%d of %d bytes: %v", len(got), len(text), err)
	}
	formattest.Must(t, zero.Close(), huge.Close())
}
