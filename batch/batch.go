// Package batch keeps batch jobs alive over time limits, preemption and the loss of nodes. It is the
// part of lam behind sbatch, qsub, bsub, protect, srun, batch and proc, and is of no use to other programs.
//
// [Product] is its only entry. The work is done by its internal packages:
//
//	commands  the command line; proctool is that of lam proc
//	script    the submission of a batch script, and its surroundings
//	step      the stand-in for srun inside a script
//	catalog   lists, resumes and cleans up a user's jobs
//	testjob   submits and steers the jobs of lam doctor --submit
//	carry     takes a program through the runs of its job; its comment lists the packages below it
//	solo      the engine on one node, without a daemon
//	nodes     the engine on several nodes: a cluster in the allocation
//	slurmjob  places ranks as srun does, and requeues a job that has lost its batch host
package batch

import (
	"context"

	"github.com/lampause/lampause/batch/internal/commands"
	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/batch/internal/testjob"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
)

// Product is what batch jobs add to lam.
type Product struct{}

// RunStandIn acts as srun or sbcast if argv, with the program's name, asks for that. Call it before anything
// handles signals or reads settings: the stand-in is part of the job's checkpoints.
func (Product) RunStandIn(ctx context.Context, argv []string) (exit int, ran bool) {
	if !step.Handles(argv) {
		return 0, false
	}
	return step.Main(ctx, argv), true
}

// Commands returns the subcommands for lam.
func (Product) Commands(in *cmdline.Invocation) commands.Set { return commands.NewSet(in) }

// Jobs returns the user's batch jobs for the commands that also serve a cluster. A number for which
// clusterMayHave is true names the cluster's job.
func (Product) Jobs(in *cmdline.Invocation, clusterMayHave func(context.Context, job.ID) bool) commands.Jobs {
	return commands.NewJobs(in, clusterMayHave)
}

// Queue returns the batch system of this site, for lam doctor --submit with these options of its submit command.
//
// Expected errors: those for users about the options, or about a site without a batch system.
func (Product) Queue(ctx context.Context, in *cmdline.Invocation, options []string) (*testjob.Queue, error) {
	return commands.NewQueue(ctx, in, options)
}

// Allocation returns the Slurm job around this process, for lam doctor. Outside a job it has no nodes.
func (Product) Allocation(in *cmdline.Invocation) commands.Allocation {
	return commands.NewAllocation(in)
}
