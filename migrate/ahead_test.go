package migrate_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/migrate"
)

// TestAhead builds a program before its files are back. If a mapped one changes meanwhile, or they
// never come, nothing is left, and its numbers are free for another attempt at once.
func TestAhead(t *testing.T) {
	exe := filepath.Join(t.TempDir(), "worker")
	program, err := os.ReadFile(worker(t))
	if err != nil {
		t.Fatal(err)
	}
	replace := func() error { return errors.Join(os.WriteFile(exe+".new", program, 0o755), os.Rename(exe+".new", exe)) }
	if err := replace(); err != nil {
		t.Fatal(err)
	}
	args := []string{exe, "3", "12", "8"}
	want := run(t, args...)
	out := output(t)
	dir := captured(t, out, "step 4 ", args...)
	n := namespace(t)
	covered := false
	try := func(meanwhile func() error) (*migrate.Restored, error) {
		return tryRestoreWith(t, n, migrate.Config{Ahead: &migrate.Ahead{
			Private: "/dev/shm", Covered: func(path string) bool { return covered && path == exe },
			Await: func(context.Context) error {
				if kids, err := procfs.Children(n.PID()); len(kids) != 2 {
					t.Errorf("seed and program should be there: %v, %v", kids, err)
				}
				return meanwhile()
			},
		}}, dir, out)
	}
	for name, meanwhile := range map[string]func() error{"replaced": replace, "given up": func() error { return context.Canceled }} {
		if _, err := try(meanwhile); !errors.Is(err, migrate.ErrAhead) {
			t.Fatalf("%s: %v", name, err)
		}
		wantNobody(t, n, name)
		if ws, err := n.Wait(t.Context(), 2000); err != nil || !ws.Signaled() {
			t.Fatalf("%s: status %#x, %v", name, uint32(ws), err)
		}
	}
	covered = true // and it is not the file of the epoch any more
	if _, err := try(func() error { t.Error("a program runs that has to be written"); return nil }); !errors.Is(err, migrate.ErrAhead) {
		t.Fatal(err)
	}
	covered = false
	r, err := try(func() error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantExit(t, n, 2000)
	if got := contents(t, out); got != want {
		t.Errorf("output differs:\n%s\nwant:\n%s", got, want)
	}
}
