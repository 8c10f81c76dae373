// Package release gives tests the source and the programs of earlier releases, from the history of
// the repository.
package release

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// Commit names a release.
type Commit string

// The releases. Where two contradict each other, the later one holds.
const (
	First  Commit = "138f889"
	Second Commit = "88cbb015"
	Third  Commit = "c984175b"
	Fourth Commit = "2683f688"
	Fifth  Commit = "6bf084af"
)

// All returns the releases, the oldest first.
func All() []Commit { return []Commit{First, Second, Third, Fourth, Fifth} }

// Since returns a release and the later ones.
func Since(c Commit) []Commit { return All()[slices.Index(All(), c):] }

// Source returns a directory with the source of the release. Every user can read it; none may change it.
// The test is skipped where the history lacks the commit, as in a shallow clone.
func (c Commit) Source(t testing.TB) string {
	t.Helper()
	return cached(t, string(c)+"-source", func(dir string) error {
		top, err := run(t.Context(), ".", "git", "rev-parse", "--show-toplevel")
		if err == nil {
			_, err = run(t.Context(), top, "git", "cat-file", "-e", string(c)+"^{commit}")
		}
		if err != nil {
			t.Skipf("the history lacks release %s (git fetch --unshallow): %v", c, err)
		}
		archive := filepath.Join(t.TempDir(), "source.tar")
		if _, err = run(t.Context(), top, "git", "archive", "-o", archive, string(c)); err != nil {
			return err
		}
		_, err = run(t.Context(), dir, "tar", "-xf", archive)
		return err
	})
}

// Programs returns a directory with lam, lamd and mpirun of the release, and from Fourth on with its C libraries; as in
// ./run build, that of --fabric only if its headers are installed. Every user can execute them.
func (c Commit) Programs(t testing.TB) string {
	t.Helper()
	return cached(t, string(c)+"-bin", func(dir string) error {
		source := c.Source(t)
		_, err := run(t.Context(), source, "env", "CGO_ENABLED=0",
			"go", "build", "-trimpath", "-buildvcs=false", "-o", dir+"/", "./cmd/lam", "./cmd/lamd", "./cmd/mpirun")
		if err != nil || !slices.Contains(Since(Fourth), c) {
			return err
		}
		target := "all"
		if _, err := run(t.Context(), source, "cc", "-E", "-include", "rdma/fabric.h", "-include", "infiniband/verbs.h", "-"); err != nil {
			target = "openmpi"
		}
		_, err = run(t.Context(), source, "make", "-s", "-C", "fabric", target, "OUT="+dir)
		return err
	})
}

// cached returns a directory that fill has filled. With $LAM_TEST_FIXTURES it is made once for all
// test processes; without, it is removed after the test.
func cached(t testing.TB, name string, fill func(dir string) error) string {
	t.Helper()
	cache := os.Getenv("LAM_TEST_FIXTURES")
	kept := filepath.Join(cache, name)
	if cache != "" { // parallel tests would each build it
		lock, err := os.OpenFile(kept+".lock", os.O_RDONLY|os.O_CREATE, 0o644)
		if os.IsPermission(err) { // fs.protected_regular
			lock, err = os.Open(kept + ".lock")
		}
		if err == nil {
			defer lock.Close()
			_ = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX) // else the work is only done twice
		}
	}
	if _, err := os.Stat(kept); cache != "" && err == nil {
		return kept
	}
	dir, err := os.MkdirTemp(cache, "lam-release-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err = fill(dir); err == nil {
		_, err = run(t.Context(), dir, "chmod", "-R", "go=rX", ".")
	}
	if err != nil {
		t.Fatal(err)
	}
	if cache == "" || os.Rename(dir, kept) != nil { // another process may have been faster
		return dir
	}
	return kept
}

// run returns the trimmed output of a command.
func run(ctx context.Context, dir string, argv ...string) (string, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// LackOfPages is in the finding with which a resumed job of such a release ends.
const LackOfPages = "could leave out pages"

// MayLackPages reports whether a job that resumes from an image which the release has written here ends with LackOfPages.
func (c Commit) MayLackPages() bool {
	old := image.Manifest{Version: 3, Host: image.Host{Kernel: kernel.Release()}}
	return !slices.Contains(Since(Third), c) && old.MayLackPages()
}
