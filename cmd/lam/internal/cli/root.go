package cli

import (
	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
)

const rootLong = `lam sbatch submits a job script that survives time limits and node failures:

  lam sbatch job.sh
  lam jobs

Without a batch system, lam boots a cluster for mpirun. When a node dies, the surviving
ranks are rolled back in place to the last checkpoint, and the lost ranks restart on
spare nodes. A first cluster, four nodes and a spare on this machine:

  lam boot --local 4 --spares 1
  mpirun -n 4 ./program
  lam nodes
  lam halt

Exit codes, variables, configuration files and host files: docs/cli.md.`

// newRoot builds the command tree.
func newRoot(a *App) *cobra.Command {
	root := cmdline.NewRoot(&a.Invocation)
	root.Short, root.Long = "MPI jobs that survive the loss of nodes", rootLong
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: "Commands " + title + ":"})
		for _, c := range commands {
			c.GroupID = title
			root.AddCommand(c)
		}
	}
	b := batch.Product{}.Commands(&a.Invocation)
	// The order decides between equally good suggestions for an unknown command.
	group("that run a program", b.Sbatch, b.Qsub, b.Bsub, b.Protect, newRun(a), b.Srun, b.Batch, b.Proc)
	group("that show jobs", newJobs(a), newJob(a), newAttach(a), newEvents(a), newWeb(a), newAside(a))
	group("that control a job", newCheckpoint(a), newRestart(a), newSuspend(a), newResume(a), newVacate(a), newKill(a), b.Clean)
	group("for a cluster", newBoot(a), newHalt(a), newNodes(a), newSpares(a), newGrow(a), newShrink(a), newDrain(a))
	group("that try lampause", newDoctor(a), newDemo(), newBench(), newFail(a), newRevive(a))
	root.AddCommand(newVersion(a.printer()), newCompletion(a.printer()), newPrivate(a))
	root.AddCommand(b.Hidden...)
	return root
}
