package companion

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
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
	return os.Rename(filepath.Join(work, OpenMPIHook), filepath.Join(dir, OpenMPIHook))
}
