// Package progtest builds the C programs that engine, streams and commands are
// tested with, and makes calls fail under them. It also gives tests namespaces to
// be root in.
package progtest

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Build compiles the C file source with -O1 -g -pthread and the given flags,
// which may include libraries, into a directory that is removed after the test. It
// returns the path of the program. The test is skipped where there is no gcc,
// or no static C library for -static.
//
// Many tests run the same programs: each is compiled once when $LAM_TEST_FIXTURES
// names a directory to keep them in.
func Build(t testing.TB, source string, flags ...string) string {
	t.Helper()
	gcc, err := exec.LookPath("gcc")
	if err != nil {
		t.Skip("gcc is not installed: the program under test cannot be built")
	}
	out := filepath.Join(t.TempDir(), strings.TrimSuffix(filepath.Base(source), ".c"))
	kept := keptAt(source, flags)
	if kept != "" && os.Link(kept, out) == nil {
		return out
	}
	args := append([]string{"-O1", "-g", "-pthread", "-o", out, source}, flags...)
	if b, err := exec.CommandContext(t.Context(), gcc, args...).CombinedOutput(); err != nil {
		if bytes.Contains(b, []byte("cannot find -lc")) {
			t.Skip("no static C library: the program under test cannot be built")
		}
		t.Fatalf("gcc: %v\n%s", err, b)
	}
	if kept != "" {
		_ = os.Link(out, kept) // another test may have been faster
	}
	return out
}

// keptAt is where the program of that source and these flags is kept, "" for
// nowhere.
func keptAt(source string, flags []string) string {
	dir := os.Getenv("LAM_TEST_FIXTURES")
	path, err := filepath.Abs(source)
	if dir == "" || err != nil {
		return ""
	}
	return filepath.Join(dir, fmt.Sprintf("%x", sha256.Sum256([]byte(path+"\x00"+strings.Join(flags, "\x00")))))
}
