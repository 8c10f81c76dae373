package streams

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

// TestOutputs goes through the runs of a script whose output the batch system
// empties, or does not, when a run begins: in the end there is what one run would
// have written.
func TestOutputs(t *testing.T) {
	for name, flags := range map[string]int{"emptied": os.O_TRUNC, "emptied, appending": os.O_TRUNC | os.O_APPEND, "continued": os.O_APPEND} {
		t.Run(name, func(t *testing.T) {
			dir, path := t.TempDir(), filepath.Join(t.TempDir(), "out")
			var out *os.File
			run := func(id string) {
				f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|flags, 0o600)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = f.Close() })
				out = f
				say(t, out, "begin\n")
			}
			call := func(run, name string, from *ledger.Mark, writes bool) (*Streams, *ledger.Step) {
				l, err := ledger.Open(t.Context(), dir, system.Job{ID: "7", Number: "7", Run: run, Outputs: []system.Output{{Path: path, Appends: flags&os.O_APPEND != 0}}})
				if err != nil {
					t.Fatal(err)
				}
				s, err := l.Claim(t.Context(), name, command("./a"), "", nobody)
				if err != nil {
					t.Fatal(err)
				}
				null, err := os.Open(os.DevNull)
				if err != nil {
					t.Fatal(err)
				}
				str := &Streams{}
				if err := str.Open(t.Context(), s, Stdio{null, out, out}, from, writes); err != nil {
					t.Fatal(err)
				}
				return str, s
			}
			mark := func(str *Streams) *ledger.Mark {
				m, err := str.Mark()
				if err == nil {
					err = str.Keep(t.Context(), &m)
				}
				if err != nil {
					t.Fatal(err)
				}
				return &m
			}
			// One program ends, and the node dies before the next begins.
			run("0")
			str, s := call("0", "one", nil, true)
			say(t, out, "one\n")
			end := mark(str)
			closeStep(t, s)
			say(t, out, "between\n")
			// The next is checkpointed; then another node dies.
			run("1")
			_, s = call("1", "one", end, false)
			closeStep(t, s)
			say(t, out, "between\n")
			str, s = call("1", "two", nil, true)
			say(t, out, "two a\n")
			at := mark(str)
			say(t, out, "two lost\n")
			closeStep(t, s)
			// The script begins at its first line again.
			run("2")
			_, s = call("2", "one", end, false) // it had ended
			closeStep(t, s)
			say(t, out, "between\n")
			str, s = call("2", "two", at, true)
			say(t, out, "two b\n")
			mark(str)
			closeStep(t, s)
			say(t, out, "end\n")
			got, err := os.ReadFile(path)
			if want := "begin\none\nbetween\ntwo a\ntwo b\nend\n"; err != nil || string(got) != want {
				t.Errorf("%q %v; want %q", got, err, want)
			}
		})
	}
}

// TestSpool: a reader that begins anew in every run gets all of the output, and a
// program hears when nobody reads.
func TestSpool(t *testing.T) {
	path := filepath.Join(t.TempDir(), "output")
	have := int64(0)
	for _, text := range []string{"one\n", "two\n"} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		s, err := newSpool(path, have, w, time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		say(t, s.end, text)
		if have, err = s.mark(); err != nil {
			t.Fatal(err)
		}
		say(t, s.end, "lost\n")
		if err := s.end.Close(); err != nil {
			t.Fatal(err)
		}
		if err := s.drain(); err != nil {
			t.Fatal(err)
		}
		_ = w.Close()
		got, err := io.ReadAll(r)
		want := "one\nlost\n"
		if text == "two\n" {
			want = "one\ntwo\nlost\n"
		}
		if err != nil || string(got) != want {
			t.Errorf("%q %v; want %q", got, err, want)
		}
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	s, err := newSpool(path, have, w, time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	_ = r.Close()
	deadline := time.Now().Add(10 * time.Second)
	for {
		if _, err := s.end.WriteString("x"); err != nil {
			break // as without us: SIGPIPE or EPIPE
		}
		if time.Now().After(deadline) {
			t.Fatal("the program writes to nobody for ever")
		}
		time.Sleep(time.Millisecond)
	}
}

// Output that was appended after the checkpoint stays, so the job does not end with 0.
func TestAppendedOutputIsAFinding(t *testing.T) {
	for added, want := range map[string]int{"": 0, "lam: a message\n": 0, "lam: a message\nstep 2\n": job.ExitInternal} {
		path := filepath.Join(t.TempDir(), "out")
		err := os.WriteFile(path, []byte("step 1\n"+added), 0o600)
		f, err2 := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		s := Streams{files: []file{{File: f, path: path, appends: true, number: 1}}}
		notes := s.duplicates(&ledger.Mark{Outputs: map[string]int64{path: 7}}, false)
		if got := job.Verdict(0, job.FilesUndo, notes); f.Close() != nil || got != want {
			t.Errorf("%q: exit status %d, want %d", added, got, want)
		}
	}
}

// After most recoveries a launcher's complaints are all that is outstanding, so this is no finding.
func TestReplayOfStandardErrorIsReported(t *testing.T) {
	notes := new(Streams).duplicates(&ledger.Mark{RepeatsStderr: true}, true)
	if len(notes) != 1 || job.Verdict(0, job.FilesUndo, notes) != job.ExitInternal {
		t.Errorf("%v", notes)
	}
}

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
