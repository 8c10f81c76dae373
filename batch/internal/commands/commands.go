// Package commands is the command line of batch jobs. It reads options and prints.
//
// lam sbatch submits a script. Inside the job, lam protect, lam srun and lam batch each have a runner, which
// chooses the engine, solo or slurm, and hands the program to package carry. [Jobs] and lam clean see jobs
// from outside, through package catalog.
package commands

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/proctool"
	"github.com/lampause/lampause/internal/cmdline"
)

// All returns the commands, each in its group of lam --help.
func All(in *cmdline.Invocation) []*cobra.Command {
	return slices.Concat(
		cmdline.SetGroup(cmdline.GroupRun, newSbatch(in), newProtect(in), newSrun(in), newBatch(in), proctool.Command()),
		cmdline.SetGroup(cmdline.GroupControl, newClean(in)),
		[]*cobra.Command{newHeir(in), newFollowStops()},
		newScriptHelpers(),
	)
}
