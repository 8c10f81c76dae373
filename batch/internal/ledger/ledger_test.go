package ledger

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

// TestClaim: the n-th call of a command is the same step in every run, whatever is
// called in between.
func TestClaim(t *testing.T) {
	dir := t.TempDir()
	run := func(name string, calls ...job.Program) (steps []string) {
		for _, p := range calls {
			l, err := Open(t.Context(), dir, system.Job{ID: "7", Run: name})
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
	c := Calls{Steps: map[string]Call{}}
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
			c.Steps[got] = Call{Run: want.run, Into: want.into}
		}
	}
}

// TestOtherJobOfThatNumber: what another job left is not taken for ours.
func TestOtherJobOfThatNumber(t *testing.T) {
	dir := t.TempDir()
	for i, c := range []struct {
		j    system.Job
		runs int // that the step knows of before
	}{
		{system.Job{ID: "7", Run: "0 monday", First: true}, 0},
		{system.Job{ID: "7", Run: "1 tuesday"}, 1},
		{system.Job{ID: "7", Run: "0 friday", First: true}, 0},
	} {
		l, err := Open(t.Context(), dir, c.j)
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
		l, err := Open(t.Context(), dir, system.Job{ID: "7", Run: run})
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

func nobody(string) {}

func command(words ...string) job.Program {
	return job.Program{Argv: words, Dir: "/w", Env: []string{"SECRET=1"}}
}
