package statefile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Whoever reads a file that is replaced finds the old or the new text, and
// nothing is left beside it.
func TestReplace(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.json")
	for _, want := range []string{"{\n  \"n\": 1\n}\n", "{\n  \"n\": 2\n}\n"} {
		if err := ReplaceJSON(path, map[string]int{"n": int(want[9] - '0')}); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%q, %v; want %q", got, err, want)
		}
	}
	if err := ReplaceJSON(path, func() {}); err == nil {
		t.Error("a function was encoded")
	}
	if err := Replace(filepath.Dir(path), nil); err == nil {
		t.Error("a directory was replaced")
	}
	if err := Replace(filepath.Join(path, "x"), nil); err == nil {
		t.Error("a file below a file was written")
	}
	left, err := os.ReadDir(filepath.Dir(path))
	if err != nil || len(left) != 1 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// A lock on a file that was removed meanwhile excludes nobody, and is not
// taken for one.
func TestLockFollowsTheName(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	locked := func(want bool) {
		t.Helper()
		if got, err := IsLocked(path); err != nil || got != want {
			t.Errorf("locked: %v, %v; want %v", got, err, want)
		}
	}
	locked(false)
	first, err := Lock(path)
	if err != nil {
		t.Fatal(err)
	}
	locked(true)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	second, err := Lock(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Lock(path); !errors.Is(err, ErrLocked) {
		t.Errorf("third: %v", err)
	}
	if err := errors.Join(first.Close(), second.Close()); err != nil {
		t.Error(err)
	}
	locked(false)
}

// GPFS shows other nodes only the one kind, and earlier releases take only the other.
func TestBothKindsOfLock(t *testing.T) {
	for kind, take := range map[string]func(*os.File) error{
		"fcntl": func(f *os.File) error {
			return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
		},
		"flock": flock,
	} {
		path := filepath.Join(t.TempDir(), "lock")
		own, err1 := Lock(path)
		other, err2 := os.OpenFile(path, os.O_RDWR, 0)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		if take(other) == nil {
			t.Errorf("%s does not see our lock", kind)
		}
		if err := errors.Join(own.Close(), take(other)); err != nil {
			t.Fatal(err)
		}
		if held, err := IsLocked(path); !held || errors.Join(err, other.Close()) != nil {
			t.Errorf("we do not see the lock of %s: %v", kind, err)
		}
	}
}
