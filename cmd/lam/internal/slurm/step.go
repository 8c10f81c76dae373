package slurm

import (
	"context"
	"fmt"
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

// Step returns the srun command line for a program on one node, and what its task has to run.
//
// Expected errors: one for users, when the launcher of the program's MPI is missing.
func (a *Allocation) Step(ctx context.Context, c batch.Command) (srun, program []string, err error) {
	if c, err = a.oneTask(ctx, c); err != nil {
		return nil, nil, err
	}
	if node := a.Env.Get("SLURMD_NODENAME"); node != "" && c.Nodes == "1" { // the script's streams are only here
		c.Options = append(c.Options, "--nodelist="+node)
	}
	if isLauncher(c.Program[0]) {
		srun = without(perTaskVariables())
	}
	return slices.Concat(srun, []string{"srun"}, c.Options, []string{"--input=none"}), c.Program, nil
}

// oneTask turns what the script says into what srun has to run.
func (a *Allocation) oneTask(ctx context.Context, c batch.Command) (batch.Command, error) {
	tasks := c.Tasks
	if n, err := strconv.Atoi(a.Env.Get("SLURM_NTASKS")); tasks == 0 && err == nil {
		tasks = n
	}
	cpus := a.Env.Get("SLURM_CPUS_ON_NODE")
	if !isLauncher(c.Program[0]) {
		if tasks < 2 {
			return c, nil
		}
		words, err := a.Launcher(ctx, c.Program[0], tasks)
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

// Launcher returns the words that start n ranks of a program on this node; nil when it
// is not known to use MPI.
func (a *Allocation) Launcher(ctx context.Context, program string, n int) ([]string, error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return nil, nil //nolint:nilerr // starting it will fail, and say why
	}
	search := a.Env.Get("LD_LIBRARY_PATH")
	if mpilib.File(path, search) != "" {
		l, err := mpilib.Launcher(path, search)
		if err != nil {
			return nil, err
		}
		return []string{l, "-n", strconv.Itoa(n)}, nil
	}
	if lib := mpilib.MPICH(path, search); lib != "" {
		l, err := mpich.Launcher(ctx)
		if err != nil {
			return nil, fmt.Errorf("%s is a program of MPICH (%s): %w", program, lib, err)
		}
		return []string{l, "-n", strconv.Itoa(n)}, nil
	}
	return nil, nil
}

// perTaskVariables tell srun the CPUs of one rank. They do not apply to a step whose only task starts all
// ranks of its node. sbatch --cpus-per-task sets SLURM_TRES_PER_TASK since Slurm 23.11.
func perTaskVariables() []string {
	return []string{"SLURM_CPUS_PER_TASK", "SRUN_CPUS_PER_TASK", "SLURM_TRES_PER_TASK", "SLURM_CPUS_PER_GPU"}
}

// exactVariables have srun give a step less than all that the job has on a node: each implies --exact.
func exactVariables() []string {
	return append(perTaskVariables(), "SLURM_EXACT", "SLURM_EXCLUSIVE", "SLURM_THREADS_PER_CORE", "SLURM_HINT")
}

// without is the start of a command line that runs the rest without some variables.
func without(variables []string) []string {
	line := []string{"env"}
	for _, name := range variables {
		line = append(line, "-u", name)
	}
	return line
}
