package selftest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/kernel"
)

// workspace holds all that the trials write.
type workspace struct {
	lam    string
	parent string // of dir
	dir    string // programs, their files and images: on the file system where the user works
	temp   string // sockets, the cluster, TMPDIR
	env    []string
}

func newWorkspace(lam string, env []string) (*workspace, error) {
	temps := []string{os.TempDir(), "/tmp"}
	if (paths.Dirs{Runtime: temps[0] + "/lam-doctor-0123456789/r"}).CheckSockets("n1") != nil {
		temps = temps[1:]
	}
	temp, err := makeInFirst(temps...)
	if err != nil {
		return nil, err
	}
	dir, err := makeInFirst(".", filepath.Dir(temp))
	if err != nil {
		return nil, errors.Join(err, os.Remove(temp))
	}
	w := &workspace{lam: lam, parent: filepath.Dir(dir), dir: dir, temp: temp}
	w.env = append(slices.DeleteFunc(env, hidden),
		"LAM_RUNTIME_DIR="+temp+"/r", "LAM_STATE_DIR="+temp+"/s", "TMPDIR="+temp,
		"OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1")
	return w, nil
}

// makeInFirst makes a private directory in the first of parents that allows it.
func makeInFirst(parents ...string) (dir string, err error) {
	for _, parent := range parents {
		if parent, err = filepath.Abs(parent); err != nil || strings.HasPrefix(parent+"/", "/dev/") {
			continue // pods have their own /dev/shm
		}
		if dir, err = os.MkdirTemp(parent, "lam-doctor-"); err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("no room for the test; set TMPDIR to a writable directory: %w", err)
}

// hidden reports whether a variable would lead lam or an MPI launcher to the caller's batch job, its
// hosts or its cluster.
func hidden(variable string) bool {
	has := func(prefix string) bool { return strings.HasPrefix(variable, prefix) }
	return !has(kernel.WithoutEnv+"=") && !has("LAM_LAMD=") && slices.ContainsFunc([]string{
		"LAM_", "LAMPAUSE=", "SLURM", "SRUN_", "PBS_", "LSB_", "SGE_", "PE_HOSTFILE=", "JOB_ID=", "OAR_", "PMI_", "PMIX_",
		"HYDRA_BOOTSTRAP", "HYDRA_LAUNCHER", "HYDRA_HOST_FILE=", "I_MPI_HYDRA_BOOTSTRAP", "I_MPI_HYDRA_HOST_FILE=",
	}, has) && !has("PMIX_MCA_")
}

func (w *workspace) remove() error { return errors.Join(os.RemoveAll(w.dir), os.RemoveAll(w.temp)) }
