package progtest

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Self copies the test's own binary to where every user can execute it, in a directory
// that ends with the test.
func Self(t testing.TB) string {
	t.Helper()
	raw, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "lam-self")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // for every user
		t.Fatal(err)
	}
	path := filepath.Join(dir, filepath.Base(os.Args[0]))
	// A process that another test starts at this moment would have the file open for
	// writing until it executes its own program, and the copy could not be executed.
	syscall.ForkLock.RLock()
	err = os.WriteFile(path, raw, 0o755) //nolint:gosec // for every user
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatal(err)
	}
	return path
}
