package trial

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/journal"
)

func hosts(t *testing.T, n int) []Way {
	t.Helper()
	var all []Way
	for i := range n {
		h := &Host{}
		t.Cleanup(func() {
			if err := h.Close(); err != nil {
				t.Error(err)
			}
		})
		all = append(all, Way{Host: "h" + string(rune('1'+i)), Do: h.Do})
	}
	return all
}

// TestRun finds nothing wrong with the file system of this machine, and leaves one file.
func TestRun(t *testing.T) {
	dir := t.TempDir()
	for _, f := range Run(t.Context(), dir, 0, hosts(t, 2)) {
		t.Log(f)
		if f.Why != "" {
			t.Error("does not work")
		}
	}
	all, err := os.ReadDir(dir)
	if err != nil || len(all) != 1 || all[0].Name() != ".lampause.tried" {
		t.Errorf("left behind: %v %v", all, err)
	}
}

// TestFaults are file systems that break a promise.
func TestFaults(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(o Order, a *Answer)
		want  string
	}{
		"old files": {func(o Order, a *Answer) {
			if o.Step == look {
				a.Files["a"] = "old"
			}
		}, Seen + " h2 sees other files than h1: a"},
		"two runs": {func(_ Order, a *Answer) { a.Had = false }, Runs + " h2 does not see that a job runs on h1"},
		"elsewhere": {func(o Order, a *Answer) {
			if o.Step == back {
				a.Notes = []string{"a stays"}
			}
		}, Back + " h2 a stays"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			all := hosts(t, 2)
			do := all[1].Do
			all[1].Do = func(ctx context.Context, o Order) (Answer, error) {
				a, err := do(ctx, o)
				c.spoil(o, &a)
				return a, err
			}
			var got string
			for _, f := range Run(t.Context(), dir, 0, all) {
				if f.Why != "" {
					got += f.Check + " " + f.Host + " " + f.Why
				}
			}
			if !strings.HasPrefix(got, c.want) {
				t.Errorf("%q, want %q", got, c.want)
			}
			if left, err := filepath.Glob(filepath.Join(dir, "*")); err != nil || len(left) > 0 {
				t.Errorf("left behind: %q %v", left, err)
			}
		})
	}
}

// TestNothingMade: a host that had no room for a trial finds nothing left of it, whatever jobs
// run where it is asked.
func TestNothingMade(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("run/"+journal.PlacePrefix+"7", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, f := range Run(t.Context(), "none", 0, hosts(t, 1)) {
		if f.Check != Place {
			t.Error(f)
		}
	}
}

// Lustre with localflock, and BeeGFS by default.
func TestLocalLocksAreNoFault(t *testing.T) {
	all := hosts(t, 2)
	do := all[1].Do
	all[1].Do = func(ctx context.Context, o Order) (Answer, error) {
		a, err := do(ctx, o)
		a.Had = a.Had && o.Step != lock
		return a, err
	}
	for _, f := range Run(t.Context(), t.TempDir(), 0, all) {
		if f.Why != "" || f.Check == Locks && !strings.HasPrefix(f.Detail, "do not keep h2 out") {
			t.Errorf("%+v", f)
		}
	}
}
