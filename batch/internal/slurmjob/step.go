package slurmjob

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"

	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Step returns the srun command line for a program that is the only task of its step.
// A launcher counts as one task, whatever the number of its ranks.
//
// Expected errors: one for users, when an option cannot be followed.
func (a *Allocation) Step(c Command) (srun []string, err error) {
	if err := CheckWithoutStandIn(c); err != nil {
		return nil, err
	}
	words, env := append(c.Words(nil), "--mpi=none"), []string{envProgram, rankenv.SrunVariable + "=1"}
	if mpilib.IsLauncher(c.Program[0]) {
		srun, words = without(perTaskVariables()), append(words, oneTask(a.Env.Get("SLURM_CPUS_ON_NODE"))...)
		env = append(env, a.launcherSlots(c)...)
	}
	return slices.Concat(srun, a.srunHere(c, words), env), nil
}

// envProgram has a path, because a step may have no PATH.
const envProgram = "/usr/bin/env"

// launcherSlots tells a launcher how many ranks the script has here, which it cannot see in a step of one task.
func (a *Allocation) launcherSlots(c Command) []string {
	all, _ := counts(a.Env.Get("SLURM_TASKS_PER_NODE")) // none if it is unset
	tasks := cmp.Or(c.Tasks, c.PerNode, cmp.Or(all...))
	if tasks < 2 {
		return nil
	}
	const mapping = "PRTE_MCA_rmaps_default_mapping_policy"
	n := strconv.Itoa(tasks)
	return []string{
		"SLURM_TASKS_PER_NODE=" + n, "SLURM_NTASKS=" + n, "SLURM_NODELIST=" + a.Env.Get("SLURMD_NODENAME"),
		"OMPI_MCA_orte_set_default_slots=" + n, "OMPI_MCA_rmaps_base_oversubscribe=1", "PRTE_MCA_prte_set_default_slots=" + n,
		mapping + "=" + cmp.Or(a.Env.Get(mapping), ":oversubscribe"),
	}
}

func (a *Allocation) srunHere(c Command, words []string) []string {
	if node := a.Env.Get("SLURMD_NODENAME"); node != "" && c.Nodes == "1" { // the script's streams are only here
		words = append(words, "--nodelist="+node)
	}
	return slices.Concat([]string{"srun"}, words, []string{"--input=none"})
}

// oneTask overrules earlier options: of two, srun takes the last.
func oneTask(cpus string) []string {
	if cpus == "" {
		return []string{"--ntasks=1"}
	}
	return []string{"--ntasks=1", "--cpus-per-task=" + cpus}
}

// OldStep is Step for a job that an old release has begun. That put the launcher in front of an MPI
// program, and stored the tasks of other programs one by one.
//
// Expected errors: as Step; one for users, when the launcher of the program's MPI is missing.
func (a *Allocation) OldStep(ctx context.Context, c Command) (srun, program []string, err error) {
	number := func(name string) int {
		n, _ := strconv.Atoi(a.Env.Get(name)) // 0 if it is unset
		return n
	}
	tasks := cmp.Or(c.Tasks, number("SLURM_NTASKS"))
	if err := CheckWithoutStandIn(c); err != nil {
		return nil, nil, err
	}
	launcher, err := a.Launcher(ctx, c.Program[0], tasks)
	if tasks < 2 || err == nil && launcher == nil {
		return a.srunHere(c, c.Words(nil)), c.Program, nil
	}
	cpus := a.Env.Get("SLURM_CPUS_ON_NODE")
	if c.Tasks > 0 { // beside others, perhaps
		cpus = strconv.Itoa(tasks * max(number("SLURM_CPUS_PER_TASK"), c.CPUs, 1))
	}
	srun = a.srunHere(c, append(c.Words(nil), oneTask(cpus)...))
	return append(without(perTaskVariables()), srun...), append(launcher, c.Program...), err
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
	line := []string{envProgram}
	for _, name := range variables {
		line = append(line, "-u", name)
	}
	return line
}
