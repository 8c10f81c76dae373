// Package software installs programs that tests need and the machine's distribution lacks: packages
// of conda-forge, and of other Debian releases. Each is installed at its first use, into a cache
// that every user can read and that outlives the test.
package software

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// CacheEnv is the variable that names another cache directory than /var/tmp/lampause-test.
const CacheEnv = "LAM_TEST_SOFTWARE"

const (
	defaultCache   = "/var/tmp/lampause-test"
	completeFile   = ".complete"
	installTimeout = 15 * time.Minute
)

// errUnavailable means that the machine lacks the means to install something, so the test is skipped.
var errUnavailable = errors.New("cannot be installed here")

// installer fills an empty directory. Scratch is on the same file system, and is removed afterwards.
type installer func(ctx context.Context, dir, scratch string) error

// need returns the directory of an installation. Another recipe gives another directory.
func need(t testing.TB, name string, recipe []string, install installer) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), installTimeout)
	defer cancel()
	sum := sha256.Sum256([]byte(strings.Join(recipe, "\n")))
	dir, err := cached(ctx, fmt.Sprintf("%s-%x", name, sum[:3]), install)
	if errors.Is(err, errUnavailable) {
		t.Skipf("%s %v", name, err)
	}
	if err != nil {
		t.Fatalf("install %s: %v", name, err)
	}
	return dir
}

// cached uses what root or this user has installed. A user who does not own the cache installs
// into a directory beside it.
func cached(ctx context.Context, name string, install installer) (string, error) {
	shared := os.Getenv(CacheEnv)
	if shared == "" {
		shared = defaultCache
	}
	for _, cache := range []string{shared, fmt.Sprintf("%s-%d", shared, os.Getuid())} {
		var st syscall.Stat_t
		if err := errors.Join(os.MkdirAll(cache, 0o755), syscall.Lstat(cache, &st)); err != nil {
			return "", err
		}
		dir, ours := filepath.Join(cache, name), int(st.Uid) == os.Getuid()
		if (ours || st.Uid == 0) && complete(dir) {
			return dir, nil
		}
		if ours {
			return dir, installOnce(ctx, dir, install)
		}
	}
	return "", fmt.Errorf("%s belongs to another user: set %s", shared, CacheEnv)
}

func complete(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, completeFile))
	return err == nil
}

// installOnce installs in place, as installed files contain their own path. The directory counts
// only once it has completeFile.
func installOnce(ctx context.Context, dir string, install installer) error {
	held, err := lock(ctx, dir+".lock")
	if err != nil {
		return err
	}
	defer held.Close()
	if complete(dir) {
		return nil
	}
	scratch := dir + ".scratch"
	defer os.RemoveAll(scratch)
	for _, d := range []string{dir, scratch} {
		if err := errors.Join(os.RemoveAll(d), os.Mkdir(d, 0o755)); err != nil {
			return err
		}
	}
	if err := install(ctx, dir, scratch); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if _, err := run(ctx, dir, "chmod", "-R", "ug-s,go=rX", "."); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, completeFile), nil, 0o644)
}

// lock waits for an exclusive lock, which lasts until the file is closed.
func lock(ctx context.Context, path string) (*os.File, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) || ctx.Err() != nil {
			f.Close()
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// run returns the trimmed standard output of a command.
func run(ctx context.Context, dir string, argv ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", strings.Join(argv, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
