package cli

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
	"github.com/lampause/lampause/internal/mpilib"
	"github.com/lampause/lampause/internal/mpilib/mpich"
)

// An MPI program is checkpointed as a whole: its ranks and what started them. So a
// step has one task, which is the launcher of the program's own MPI.

// launchers are the names of programs that start the ranks of others.
func launchers() []string {
	return []string{"mpirun", "mpiexec", "mpiexec.hydra", "mpirun.mpich", "mpiexec.mpich", "mpirun.openmpi", "mpiexec.openmpi", "orterun", "prterun"}
}

func isLauncher(program string) bool { return slices.Contains(launchers(), filepath.Base(program)) }

// step turns what the script says into what srun has to run.
func (a *App) step(ctx context.Context, c batch.Command) (batch.Command, error) {
	tasks := c.Tasks
	if n, err := strconv.Atoi(a.Env.Get("SLURM_NTASKS")); tasks == 0 && err == nil {
		tasks = n
	}
	cpus := a.Env.Get("SLURM_CPUS_ON_NODE")
	if !isLauncher(c.Program[0]) {
		if tasks < 2 {
			return c, nil
		}
		words, err := a.launcher(ctx, c.Program[0], tasks)
		if err != nil || words == nil {
			return c, err
		}
		c.Program = append(words, c.Program...)
		if c.Tasks > 0 { // beside others, perhaps
			per, err := strconv.Atoi(a.Env.Get("SLURM_CPUS_PER_TASK"))
			if err != nil {
				per = 1
			}
			cpus = strconv.Itoa(tasks * max(per, c.CPUs))
		}
	}
	c.Options = append(c.Options, "--ntasks=1") // of two, srun takes the last
	if cpus != "" {
		c.Options = append(c.Options, "--cpus-per-task="+cpus)
	}
	return c, nil
}

// launcher returns the words that start n ranks of a program on this node; nil when it
// is not known to use MPI.
func (a *App) launcher(ctx context.Context, program string, n int) ([]string, error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return nil, nil //nolint:nilerr // starting it will fail, and say why
	}
	search := a.Env.Get("LD_LIBRARY_PATH")
	if mpilib.File(path, search) != "" {
		l, err := mpilib.Launcher(path, search)
		if err != nil {
			return nil, usage("%v", err)
		}
		return []string{l, "-n", strconv.Itoa(n)}, nil
	}
	if lib := mpilib.MPICH(path, search); lib != "" {
		l, err := mpich.Launcher(ctx)
		if err != nil {
			return nil, usage("%s is a program of MPICH (%s): %v", program, lib, err)
		}
		return []string{l, "-n", strconv.Itoa(n)}, nil
	}
	return nil, nil
}
