package software

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
)

func TestConcurrentUsersShareOneInstallation(t *testing.T) {
	t.Setenv(CacheEnv, t.TempDir())
	var installs atomic.Int32
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			dir, err := cached(t.Context(), "tool", func(_ context.Context, dir, _ string) error {
				installs.Add(1)
				return os.WriteFile(filepath.Join(dir, "program"), nil, 0o700)
			})
			info, statErr := os.Stat(filepath.Join(dir, "program"))
			if err := errors.Join(err, statErr); err != nil || info.Mode() != 0o755 {
				t.Errorf("not every user can run the program: %v, %v", info, err)
			}
		})
	}
	wg.Wait()
	if n := installs.Load(); n != 1 {
		t.Errorf("installed %d times", n)
	}
}

func TestInterruptedInstallationIsRepeated(t *testing.T) {
	cache := t.TempDir()
	t.Setenv(CacheEnv, cache)
	half := filepath.Join(cache, "tool", "half")
	if err := os.MkdirAll(half, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, want := range []error{errors.New("no network"), nil} {
		dir, err := cached(t.Context(), "tool", func(context.Context, string, string) error {
			if _, err := os.Stat(half); err == nil {
				t.Error("the installer finds files of an earlier attempt")
			}
			return want
		})
		if !errors.Is(err, want) || complete(dir) != (want == nil) {
			t.Errorf("got %v, complete: %v; want %v", err, complete(dir), want)
		}
	}
}
