package release

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lampause/lampause/mpi/companion"
)

// Install copies lam, lamd, mpirun and the C libraries beside them into the directory to.
// It replaces what is there as a package manager does.
func Install(t testing.TB, from, to string) {
	t.Helper()
	install(t, from, to, "")
}

// Upgrade is Install with files that differ from all others, even from those of the same build.
func Upgrade(t testing.TB, from, to string) {
	t.Helper()
	install(t, from, to, rand.Text())
}

func install(t testing.TB, from, to, trailer string) {
	t.Helper()
	for _, name := range append(companion.All(), "lam", "lamd", "mpirun") {
		program, err := os.ReadFile(filepath.Join(from, name))
		if errors.Is(err, os.ErrNotExist) && slices.Contains(companion.All(), name) {
			continue
		}
		next := filepath.Join(to, ".next")
		if err == nil {
			err = errors.Join(os.MkdirAll(to, 0o755), os.WriteFile(next, append(program, trailer...), 0o755), os.Rename(next, filepath.Join(to, name)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
