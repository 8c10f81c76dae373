package companion

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

//go:embed openmpi
var hookSources embed.FS

// BuildOpenMPIHook compiles OpenMPIHook into dir, for an installation that has only the programs.
//
// Expected errors: one with the compiler's output, if there is a compiler; those of the file system.
func BuildOpenMPIHook(ctx context.Context, dir string) error { return buildHook(ctx, hookSources, dir) }

func buildHook(ctx context.Context, tree fs.FS, dir string) error {
	work, err := os.MkdirTemp(dir, "build")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if err := os.CopyFS(work, tree); err != nil {
		return err
	}
	sources, _ := fs.Glob(tree, "openmpi/*.c") // the pattern is valid
	args := []string{"-std=gnu11", "-D_GNU_SOURCE", "-I.", "-O1", "-fPIC", "-fvisibility=hidden", "-shared", "-nostdlib", "-Wl,-z,now", "-o", OpenMPIHook}
	cc := exec.CommandContext(ctx, "/usr/bin/cc", append(args, sources...)...) // not a module's, which may need its environment
	cc.Dir, cc.Env = work, []string{"PATH=/usr/bin:/bin", "TMPDIR=."}
	if said, err := cc.CombinedOutput(); err != nil {
		return fmt.Errorf("compile %s: %w: %s", OpenMPIHook, err, bytes.TrimSpace(said))
	}
	if err := os.Link(filepath.Join(work, OpenMPIHook), filepath.Join(dir, OpenMPIHook)); !errors.Is(err, fs.ErrExist) { // of a job that runs
		return err
	}
	return nil
}

// CacheOpenMPIHook returns a directory of the user's cache that has OpenMPIHook, and compiles that at the first call.
// Checkpoints map the file from there, so each version has a directory of its own.
//
// Expected errors: those of BuildOpenMPIHook and os.UserCacheDir.
func CacheOpenMPIHook(ctx context.Context) (dir string, err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	names, _ := fs.Glob(hookSources, "openmpi/*") // the pattern is valid
	for _, name := range names {
		text, _ := hookSources.ReadFile(name) // it is embedded
		sum.Write(text)
	}
	dir = filepath.Join(cache, "lampause", fmt.Sprintf("%s-%.6x", runtime.GOARCH, sum.Sum(nil)))
	if _, err := os.Stat(filepath.Join(dir, OpenMPIHook)); err == nil {
		return dir, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return dir, BuildOpenMPIHook(ctx, dir)
}
