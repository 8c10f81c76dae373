package mpirun

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/lampause/lampause/job"
)

// allocated reports whether the process belongs to a job of Slurm with several nodes.
func (p Process) allocated() bool {
	n, err := strconv.Atoi(getenv(p.Environ, "SLURM_JOB_NUM_NODES"))
	return err == nil && n > 1
}

// toSrun hands a command line over to lam srun if a cluster has to be booted for it: in the script of a
// multi-node job that has no cluster. It does not return then. It does not do so in a step, where that would
// happen once per task, or within lam srun itself.
//
// Expected errors: *apierror.Error when lam cannot be started.
func (p Process) toSrun(args []string, spec job.Spec) error {
	if p.Become == nil || !p.allocated() || getenv(p.Environ, "SLURM_STEP_ID") != "" || len(p.Dirs.Nodes()) > 0 {
		return nil
	}
	line := []string{"srun"}
	if spec.Spares > 0 {
		line = append(line, "--lam-spares="+strconv.Itoa(spec.Spares))
	}
	if err := p.Become(slices.Concat(line, []string{"mpirun"}, args)...); err != nil {
		return fail(job.ExitConfig, "cannot boot a cluster on the nodes of this job: lam must be in the directory of %s: %w", p.Name, err)
	}
	return nil
}

// becomeLam is Process.Become of this process.
func becomeLam(args ...string) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	lam := filepath.Join(filepath.Dir(exe), "lam")
	return &os.PathError{Op: "exec", Path: lam, Err: syscall.Exec(lam, append([]string{"lam"}, args...), os.Environ())}
}
