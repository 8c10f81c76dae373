package progtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/lampause/lampause/mpi/companion"
)

// Programs puts lam, lamd, mpirun and lam-bench into dir, for every user: those of
// $LAM_BIN, which ./run test has just built, else they are built from the module
// at root. The files of --fabric come only from $LAM_BIN.
func Programs(ctx context.Context, root, dir string) error {
	names := []string{"lam", "lamd", "mpirun", "lam-bench"}
	bin := os.Getenv("LAM_BIN")
	if bin == "" {
		args := []string{"build", "-trimpath", "-buildvcs=false", "-o", dir + "/"}
		for _, n := range names {
			args = append(args, "./cmd/"+n)
		}
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=0")
		if said, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("go %v: %w\n%s", args, err, said)
		}
		cmd = exec.CommandContext(ctx, "make", "-s", "-C", filepath.Join(root, "fabric"), "openmpi", "OUT="+dir)
		if said, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("make: %w\n%s", err, said)
		}
		return nil
	}
	for _, n := range companion.All() {
		if _, err := os.Stat(filepath.Join(bin, n)); err == nil {
			names = append(names, n)
		}
	}
	for _, n := range names {
		b, err := os.ReadFile(filepath.Join(bin, n))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, n), b, 0o755)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
