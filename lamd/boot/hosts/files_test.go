package hosts

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/journal/trial"
	"github.com/lampause/lampause/lamd/doctor"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "agent" {
		os.Exit(AgentMain(context.Background(), os.Args[2:], os.Stdin, os.Stdout, "test"))
	}
	os.Exit(m.Run())
}

// TestTryFiles has two agents change files, one that goes away, and a directory that is not there.
func TestTryFiles(t *testing.T) {
	launcher := filepath.Join(t.TempDir(), "launch")
	if err := os.WriteFile(launcher, []byte("#!/bin/sh\n[ $1 != gone ] || exit 255\nshift\nexec \"$@\"\n"), 0o700); err != nil { //nolint:gosec // a program
		t.Fatal(err)
	}
	here := t.TempDir()
	for _, c := range []struct {
		second, dir string
		want        map[string]doctor.Status
	}{
		{"h2", here, map[string]doctor.Status{trial.Locks: doctor.OK, trial.Runs: doctor.OK, trial.Back: doctor.OK}},
		{"gone", here, map[string]doctor.Status{checkAccess: doctor.Missing}},
		{"h2", here + "/none", map[string]doctor.Status{trial.Place: doctor.Missing}},
	} {
		o := Options{Launcher: []string{launcher}, Lamd: os.Args[0], Hosts: []hostfile.Entry{{Host: "h1"}, {Host: c.second}}}
		all := TryFiles(t.Context(), o, c.dir, 0)
		for _, f := range all {
			if c.want[f.Check] != f.Status {
				t.Errorf("%s, %s: %+v", c.second, c.dir, f)
			}
		}
		if len(all) != len(c.want) {
			t.Errorf("%s, %s: %d findings, want %d", c.second, c.dir, len(all), len(c.want))
		}
	}
	if left, err := filepath.Glob(filepath.Join(here, "*")); err != nil || len(left) != 1 { // what was found out
		t.Errorf("left behind: %q %v", left, err)
	}
}
