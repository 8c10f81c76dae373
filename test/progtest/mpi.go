package progtest

import (
	"context"
	"fmt"
	"os/exec"
	"testing"

	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

// MPI returns the path of MPICH's own launcher, and an error where no program can be
// built for MPICH and started.
func MPI(ctx context.Context) (mpiexec string, err error) {
	if _, err = mpich.Compiler(ctx); err == nil {
		mpiexec, err = mpich.Launcher(ctx)
	}
	if err != nil {
		return "", fmt.Errorf("%w; %s", err, mpich.Install)
	}
	return mpiexec, nil
}

// NeedMPI skips the test where there is no MPI.
func NeedMPI(t testing.TB) (mpiexec string) {
	t.Helper()
	mpiexec, err := MPI(t.Context())
	if err != nil {
		t.Skip(err)
	}
	return mpiexec
}

// BuildMPI compiles a program with MPICH's compiler in directory dir. args are
// the sources and flags, out is the program's path.
func BuildMPI(ctx context.Context, dir, out string, args ...string) error {
	mpicc, err := mpich.Compiler(ctx)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, mpicc, append([]string{"-o", out}, args...)...)
	cmd.Dir = dir
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %v: %w\n%s", mpicc, args, err, said)
	}
	return nil
}
