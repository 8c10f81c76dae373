// Package commands is the command line of batch jobs. It reads options and prints.
//
// lam sbatch, qsub or bsub submits a script. Inside the job, lam protect, lam srun and lam batch each have a runner, which
// chooses the engine, solo or nodes, and hands the program to package carry. [Jobs] and lam clean see jobs
// from outside, through package catalog.
package commands

import (
	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/proctool"
	"github.com/lampause/lampause/cli/cmdline"
)

// Set is the commands for batch jobs.
type Set struct {
	Sbatch, Qsub, Bsub, Protect, Srun, Batch, Proc, Clean *cobra.Command

	Hidden []*cobra.Command // that only lam itself calls
}

// NewSet returns the commands of an invocation.
func NewSet(in *cmdline.Invocation) Set {
	return Set{
		Sbatch: newSbatch(in), Qsub: newQsub(in), Bsub: newBsub(in), Protect: newProtect(in), Srun: newSrun(in), Batch: newBatch(in),
		Proc: proctool.Command(), Clean: newClean(in),
		Hidden: append(newScriptHelpers(), newHeir(in), newFollowStops()),
	}
}
