package mpirun

import (
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

const libraryOption = "mpi-library"

// findSubstitute sets o.substitute. environ and dir are those of this process.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func (o *options) findSubstitute(environ []string, dir string) (err error) {
	if o.libraryDir == "" {
		return nil
	}
	if o.fabric == "" {
		return fail(job.ExitUsage, "--mpi-library: needs --fabric rdma or --fabric socket")
	}
	if o.substitute, err = mpilib.FindSubstitute(from(dir, o.libraryDir), getenv(environ, "LD_LIBRARY_PATH")); err != nil {
		return fail(job.ExitUsage, "--mpi-library %s: %w", o.libraryDir, err)
	}
	return nil
}

// withSubstitute checks the programs among words, which may follow a wrapper, and adds to env what they need to get s.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func withSubstitute(s mpilib.Substitute, words []string, dir string, env []string) ([]string, error) {
	if s == "" {
		return env, nil
	}
	for _, word := range words {
		path, err := lookUp(word, dir, getenv(env, "PATH"))
		if err != nil {
			continue // no program
		}
		preload, err := s.Check(path, getenv(env, "LD_LIBRARY_PATH"))
		if err != nil {
			return nil, fail(job.ExitUsage, "--mpi-library: program %s: %w", path, err)
		}
		if len(preload) > 0 {
			env = setenv(env, "LD_PRELOAD", rankenv.PreloadStubs(getenv(env, "LD_PRELOAD"), preload))
		}
	}
	return env, nil
}

// checkScriptLibrary is checkScriptFabric for --mpi-library.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func (p Process) checkScriptLibrary(w mpilib.Option) error {
	if w.Name != libraryOption || getenv(p.Environ, "LAM_HOSTFILE") == "" {
		return nil
	}
	dir := from(p.Dir, strings.Join(w.Values, ""))
	if dir != filepath.Dir(rankenv.MPILibraryOf(p.Environ)) {
		return fail(job.ExitUsage, "--mpi-library: holds for the whole of a protected script: give --lam-mpi-library=%s to lam sbatch, lam protect or lam srun", dir)
	}
	return nil
}
