package script

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system/slurm"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
)

func TestParse(t *testing.T) {
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	own.String("lam-dir", "", "")
	own.Bool("preflight", false, "")
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	for name, text := range map[string]string{"job": "", "true": "", "sbatch": "#!/bin/sh\necho '      --site   of a plugin\n      --wrap[=command]'\n"} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for line, want := range map[string]string{
		"-N 2 -Wn4 -QJ x -k job -n 1":           "-N 2 -Wn4 -QJ x -k||job -n 1",
		"--time 5 --pars --exclusive job":       "--time=5 --pars --exclusive||job",
		"--wait-all-nodes 1 --wait -- -job":     "--wait-all-nodes=1 --wait||-- -job",
		"--lam-dir d --preflight job --lam-dir": "|--lam-dir=d --preflight|job --lam-dir",
		"--site job":                            "--site||job",
		"--unknown job":                         "--unknown=job||",
		"--wrap true -J --lam-dir":              "--wrap=true -J --lam-dir||",
	} {
		c, err := Parser{Scheduler: &slurm.Scheduler{}, Own: own}.Parse(t.Context(), strings.Fields(line))
		if got := strings.Join(c.Options, " ") + "|" + strings.Join(c.Own, " ") + "|" + strings.Join(c.Script, " "); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", line, got, err, want)
		}
	}
}

func FuzzSeal(f *testing.F) {
	for _, text := range []string{"#!/bin/sh", "#!/bin/sh\n", "#! /bin/bash -l\n#SBATCH -n1\necho \xff", "#!/bin/sh" + trailer + "first=x\n"} {
		f.Add(text, "a b&\n\xff")
	}
	f.Fuzz(func(t *testing.T, text, word string) {
		unseal(text)
		want := Settings{Flags: []string{word, "x"}, Path: word}
		if got, s, ok := unseal(seal(text, "#!/lam protect", want)); !ok || got != text || !reflect.DeepEqual(s, want) {
			t.Errorf("%q became %q with %+v", text, got, s)
		}
	})
}

func TestInterpreter(t *testing.T) {
	for first, want := range map[string][]string{
		"#! /bin/csh\t-f ":             {"/bin/csh", "-f", "job"},
		"#!/usr/bin/env -S python3 -u": {"/usr/bin/env", "-S python3 -u", "job"},
		"#!/opt/lam protect":           {"/bin/bash", "job"},
	} {
		if got := (&Script{text: first + "\n"}).command("job"); !slices.Equal(got, want) {
			t.Errorf("%s: %q", first, got)
		}
	}
}

func TestWarning(t *testing.T) {
	for _, c := range []struct {
		text, option string
		sig          unix.Signal
		before       time.Duration
	}{
		{"#SBATCH -n1 --signal=B:SIGUSR1@90 # --signal=2", "", unix.SIGUSR1, 90 * time.Second},
		{"#SBATCH --signal 'term'", "", unix.SIGTERM, time.Minute},
		{"#SBATCH --signal=USR1", "RB:12@5", unix.SIGUSR2, 5 * time.Second},
		{"true\n#SBATCH --signal=USR1", "", 0, time.Minute},
	} {
		s := Script{text: c.text, Settings: Settings{Signal: c.option}}
		if sig, before := s.Warning(); sig != c.sig || before != c.before {
			t.Errorf("%+v: %v, %v", c, sig, before)
		}
	}
}

func TestRevertKeepsWhatTheScriptHasSet(t *testing.T) {
	plain := variables{"PATH": "/bin", "TMPDIR": "/tmp", "DROPPED": "1", "LAM_BATCH_JOB": "old"}
	v := variables{"PATH": "/lam:/bin", "TMPDIR": "/tmp/lam", "ADDED": "1", "SET": "1", "LAM_BATCH_JOB": "old"}
	v[changeVariable] = v.changesFrom(plain)
	v["PATH"], v["SET"], v[insideVariable] = "/mine:/lam:/bin", "mine", "1"
	v.revert(plain)
	if got := strings.Join(v.list(), " "); got != "DROPPED=1 PATH=/mine:/bin SET=mine TMPDIR=/tmp" {
		t.Error(got)
	}
}

func TestRepeated(t *testing.T) {
	for before, want := range map[string]string{"module load lampause\nX=1\n": "", "set -e\n rm -f dump.*\n": "rm -f dump.*"} {
		s := Script{text: "#!/bin/sh\n" + before + "eval \"$(lam protect)\"\ncp a b\n"}
		if got := s.Repeated(); got != want {
			t.Errorf("%q: %q", before, got)
		}
	}
}
