package software

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// Conda returns the prefix of an environment with packages of conda-forge, such as "mpich=5.0".
// Without micromamba the test is skipped.
func Conda(t testing.TB, name string, specs ...string) string {
	t.Helper()
	return need(t, name, specs, func(ctx context.Context, dir, scratch string) error {
		if _, err := exec.LookPath("micromamba"); err != nil {
			return fmt.Errorf("%w: it comes from conda-forge, and micromamba is not in PATH", errUnavailable)
		}
		_, err := run(ctx, scratch, append([]string{
			"micromamba", "create", "--yes", "--quiet", "--prefix", dir, "--override-channels", "--channel", "conda-forge",
		}, specs...)...)
		return err
	})
}

// Julia returns the path of the julia command.
func Julia(t testing.TB) string {
	t.Helper()
	return filepath.Join(Conda(t, "julia", "julia=1.12"), "bin", "julia")
}

// MPI is an installed MPI library.
type MPI struct {
	// Bin is the directory of its commands, which a module puts first in PATH.
	Bin string
	// Env has the other variables that its module sets, as NAME=VALUE.
	Env []string

	compile []string // the compiler with its flags
	link    []string // flags that follow the sources
}

// MPICH5 returns MPICH 5, with UCX and libfabric.
func MPICH5(t testing.TB) MPI {
	t.Helper()
	return mpiAt(Conda(t, "mpich5", "mpich=5.0"))
}

// OpenMPI5 returns Open MPI 5.
func OpenMPI5(t testing.TB) MPI {
	t.Helper()
	return mpiAt(Conda(t, "openmpi5", "openmpi=5.0"))
}

// MVAPICH returns MVAPICH 4.1, in the build that links libfabric dynamically. Later ones have it built in.
func MVAPICH(t testing.TB) MPI {
	t.Helper()
	return mpiAt(Conda(t, "mvapich", "mvapich=4.1=*_0"))
}

// IntelMPI returns Intel MPI. conda-forge has only its runtime, so programs are compiled with the
// header of MPICH, whose ABI it shares.
func IntelMPI(t testing.TB) MPI {
	t.Helper()
	prefix := Conda(t, "intelmpi", "impi_rt=2021")
	m := mpiAt(prefix)
	m.Env = []string{"I_MPI_ROOT=" + prefix}
	m.compile = MPICH5(t).compile
	return m
}

func mpiAt(prefix string) MPI {
	lib := filepath.Join(prefix, "lib")
	return MPI{
		Bin:     filepath.Join(prefix, "bin"),
		compile: []string{"gcc", "-O2", "-I" + filepath.Join(prefix, "include")},
		link:    []string{"-L" + lib, "-Wl,-rpath," + lib, "-lmpi", "-lm"},
	}
}

// Lib returns the directory of its libraries.
func (m MPI) Lib() string { return filepath.Join(filepath.Dir(m.Bin), "lib") }

// Launcher returns the path of the library's own mpiexec.
func (m MPI) Launcher() string { return filepath.Join(m.Bin, "mpiexec") }

// Build compiles a C program to the file out with the system's gcc. Args are sources and flags.
// The program finds its library without any variable.
func (m MPI) Build(t testing.TB, out string, args ...string) {
	t.Helper()
	if _, err := run(t.Context(), "", slices.Concat(m.compile, []string{"-o", out}, args, m.link)...); err != nil {
		t.Fatal(err)
	}
}
