package story

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// held returns the options for testdata/held.c, and the directory of temporary files.
func held(t *testing.T) (o Options, temp string) {
	t.Helper()
	progtest.NeedMPI(t)
	bin := t.TempDir()
	if err := progtest.Programs(t.Context(), "../..", bin); err != nil {
		t.Fatal(err)
	}
	if err := progtest.BuildMPI(t.Context(), "testdata", bin+"/held", "held.c"); err != nil {
		t.Fatal(err)
	}
	temp, err := os.MkdirTemp("", "st") // that of the test is too long for sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(temp) })
	t.Setenv("TMPDIR", temp)
	return Options{
		Lam: bin + "/lam", Out: bin, Ranks: 2, Pairs: 1, Say: t.Logf,
		Command: []string{bin + "/held", bin + "/hold"}, Result: "tokens",
	}, temp
}

func checkEmpty(t *testing.T, dir string) {
	t.Helper()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

// holding returns a Say that keeps both jobs of the story from ending before the last event.
func holding(t *testing.T, hold string) func(string, ...any) {
	return func(format string, args ...any) {
		var err error
		line := fmt.Sprintf(format, args...)
		t.Log(line)
		switch {
		case strings.HasPrefix(line, "the story") || strings.HasPrefix(line, "the same"):
			err = os.WriteFile(hold, nil, 0o600)
		case strings.Contains(line, string(PowerOff)):
			err = os.Remove(hold)
		}
		if err != nil {
			t.Error(err)
		}
	}
}

func TestTell(t *testing.T) {
	tier.Cluster(t)
	o, temp := held(t)
	o.Say = holding(t, o.Command[1])
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	s, err := Tell(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	checkEmpty(t, temp)
	checkFigure(t, s)
	tokens, err := os.ReadFile(filepath.Join(o.Out, LampauseFile))
	if err != nil || strings.Count(string(tokens), "\n") != 20 || s.Result != (Result{Equal: true, Bytes: int64(len(tokens))}) {
		t.Errorf("%+v, %v\n%s", s.Result, err, tokens)
	}
	if !s.Complete() || len(s.Lampause.Runs) != 4 || s.Lampause.Runs[3].Pause == nil || len(s.Requeue.Runs) != 5 {
		t.Fatalf("not the whole story: %+v", s)
	}
	for i, r := range s.Requeue.Runs {
		if r.Killed != (i < len(s.Events)) {
			t.Errorf("plain run %d: %+v", i, r)
		}
	}
	if len(s.Lampause.Checkpoints) < 3 || s.Price.Memory == 0 || s.Price.Disk == 0 {
		t.Errorf("checkpoints at %v for %+v", s.Lampause.Checkpoints, s.Price)
	}
}

func TestTellFails(t *testing.T) {
	good, temp := held(t)
	for want, command := range map[string][]string{
		"give its path":             {"no-such-program"},
		"no input":                  {"sh", "-c", "echo no input; exit 3"},
		"written nothing to tokens": {"true"},
	} {
		o := good
		o.Command = command
		if _, err := Tell(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %q", command, err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	good.Command = []string{"sh", "-c", "echo 1 >tokens"}
	good.Say = func(format string, _ ...any) {
		if strings.Contains(format, "under lampause") {
			cancel()
		}
	}
	if _, err := Tell(ctx, good); !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted: %v", err)
	}
	checkEmpty(t, temp)
}
