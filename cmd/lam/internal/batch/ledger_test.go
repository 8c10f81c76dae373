package batch

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
)

func nobody(string) {}

func command(words ...string) job.Program {
	return job.Program{Argv: words, Dir: "/w", Env: []string{"SECRET=1"}}
}

// TestClaim: the n-th call of a command is the same step in every run, whatever is
// called in between.
func TestClaim(t *testing.T) {
	dir := t.TempDir()
	run := func(name string, calls ...job.Program) (steps []string) {
		for _, p := range calls {
			l, err := OpenLedger(t.Context(), dir, Job{ID: "7", Run: name})
			if err != nil {
				t.Fatal(err)
			}
			s, err := l.Claim(t.Context(), "", p, "", nobody)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Save(); err != nil {
				t.Fatal(err)
			}
			steps = append(steps, s.Name)
			if err := errors.Join(s.Close(), s.Close()); err != nil { // a second time after a signal
				t.Fatal(err)
			}
		}
		return steps
	}
	a, b := command("./a", "1"), command("./b")
	first := run("1", a, b, a, a)
	if first[2] != first[0]+".2" || first[3] != first[0]+".3" || first[1] == first[0] {
		t.Errorf("steps %v", first)
	}
	second := run("2", a, a, b)
	if second[0] != first[0] || second[1] != first[2] || second[2] != first[1] {
		t.Errorf("run 2: %v after %v", second, first)
	}
	text, err := os.ReadFile(filepath.Join(dir, "7", first[0], "step.json"))
	if err != nil || strings.Contains(string(text), "SECRET") {
		t.Errorf("%s %v: the environment is nobody's business", text, err)
	}
}

// TestCallsLeftOut: a script that leaves out calls whose results are there does not
// shift the others.
func TestCallsLeftOut(t *testing.T) {
	c := calls{Steps: map[string]call{}}
	ended := map[string]bool{"a": true}
	for i, want := range []struct{ run, into, step string }{
		{"1", "out.1", "a"},
		{"1", "out.2", "a.2"},
		{"2", "out.2", "a.2"},
		{"2", "out.3", "a.3"},
		{"3", "out.4", ""}, // a.2 or another: nobody knows
		{"3", "", "a.4"},   // the script's own output
	} {
		got, err := c.step("a", want.run, want.into, func(step string) bool { return ended[step] })
		if got != want.step || (err != nil) != (want.step == "") {
			t.Errorf("call %d is %s %v, want %+v", i, got, err, want)
		}
		if err == nil {
			c.Steps[got] = call{Run: want.run, Into: want.into}
		}
	}
}

// TestOtherJobOfThatNumber: what another job left is not taken for ours.
func TestOtherJobOfThatNumber(t *testing.T) {
	dir := t.TempDir()
	for i, c := range []struct {
		j    Job
		runs int // that the step knows of before
	}{
		{Job{ID: "7", Run: "0 monday", First: true}, 0},
		{Job{ID: "7", Run: "1 tuesday"}, 1},
		{Job{ID: "7", Run: "0 friday", First: true}, 0},
	} {
		l, err := OpenLedger(t.Context(), dir, c.j)
		if err != nil {
			t.Fatal(err)
		}
		s, err := l.Claim(t.Context(), "name", command("./a"), "", nobody)
		if err != nil {
			t.Fatal(err)
		}
		if n := len(s.Record.Runs); n != c.runs {
			t.Errorf("call %d: %d runs are known, want %d", i, n, c.runs)
		}
		s.Record.Runs = append(s.Record.Runs, Run{Node: "n1"})
		if err := s.Save(); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if old, err := filepath.Glob(filepath.Join(dir, "7.old-*", "name")); err != nil || len(old) != 1 {
		t.Errorf("%v %v: what the other job left is gone", old, err)
	}
}

// TestClaimWaits: a step that still runs elsewhere is not run twice.
func TestClaimWaits(t *testing.T) {
	dir := t.TempDir()
	open := func(run string) *Ledger {
		l, err := OpenLedger(t.Context(), dir, Job{ID: "7", Run: run})
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	s, err := open("1").Claim(t.Context(), "name", command("./a"), "", nobody)
	if err != nil {
		t.Fatal(err)
	}
	s.Record.Runs = []Run{{Node: "n1"}}
	if err := s.Save(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	enough := os.ErrDeadlineExceeded
	_, err = open("2").Claim(ctx, "name", command("./a"), "", func(where string) {
		if where != "on n1" {
			t.Errorf("it runs %s", where)
		}
		cancel(enough)
	})
	if err == nil || !strings.Contains(err.Error(), enough.Error()) {
		t.Errorf("%v", err)
	}
	others, err := s.Saved(t.Context())
	if err != nil || len(others) != 0 {
		t.Errorf("%v %v: beside a single step", others, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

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
			call := func(run, name string, from *Mark, writes bool) (*streams, *Step) {
				l, err := OpenLedger(t.Context(), dir, Job{ID: "7", Run: run, Outputs: []Output{{path, flags&os.O_APPEND != 0}}})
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
				str := &streams{}
				if err := str.open(t.Context(), s, Stdio{null, out, out}, from, writes); err != nil {
					t.Fatal(err)
				}
				return str, s
			}
			mark := func(str *streams) *Mark {
				m, err := str.standing()
				if err == nil {
					err = str.keep(t.Context(), &m)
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

func say(t *testing.T, w io.Writer, text string) {
	t.Helper()
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
}

func closeStep(t *testing.T, s *Step) {
	t.Helper()
	if err := errors.Join(s.Save(), s.Close()); err != nil {
		t.Fatal(err)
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
