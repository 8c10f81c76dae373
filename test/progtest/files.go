package progtest

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Habits returns commands that do to files what people's programs do: shell scripts, Python
// with SQLite, and Fortran, which is compiled into dir. Each takes a directory, the number
// of steps and the seconds between them, and what it leaves in the directory depends on the
// steps alone. root is that of the module. Where a compiler is missing, scripts are used instead.
func Habits(t *testing.T, root, dir string) [3]string {
	t.Helper()
	here, err := filepath.Abs(filepath.Join(root, "test/progtest/habits"))
	if err != nil {
		t.Fatal(err)
	}
	h := [3]string{here + "/habits.sh", "python3 " + here + "/habits.py", filepath.Join(dir, "habits.fortran")}
	for i, need := range [3][]string{1: {"python3", "-c", "import sqlite3"}, 2: {"gfortran", "-O1", "-o", h[2], here + "/habits.f90"}} {
		if need == nil {
			continue
		}
		if out, err := exec.CommandContext(t.Context(), need[0], need[1:]...).CombinedOutput(); err != nil {
			SkipPart(t, need[0], fmt.Sprintf("a script runs instead: %v %s", err, out))
			h[i] = h[0]
		}
	}
	return h
}

// Tree describes all that is below dir: names, kinds, modes, sizes, links, the times
// that programs have set themselves, and contents.
func Tree(t *testing.T, dir string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `find . -printf '%P %y %m %n %l\n' | sort; find . -type f | sort | xargs sha256sum; find . -path '*/done/*' -printf '%P %T@\n' | sort`)
	cmd.Dir = dir
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", dir, err, errs.String())
	}
	return string(out)
}

// Difference returns the first lines that only one of two texts has.
func Difference(want, got string) string {
	var b strings.Builder
	for _, side := range []struct{ sign, has, not string }{{"-", want, got}, {"+", got, want}} {
		lines := map[string]bool{}
		for l := range strings.Lines(side.not) {
			lines[l] = true
		}
		n := 0
		for l := range strings.Lines(side.has) {
			if !lines[l] && n < 10 {
				n++
				b.WriteString("\n" + side.sign + strings.TrimSpace(l))
			}
		}
	}
	return b.String()
}
