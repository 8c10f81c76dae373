package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

const resumeLong = `Submit a batch job again, to continue from its last checkpoint. It gets the script,
arguments, options, environment and directory that it had, and its log begins with the
earlier output. Options of sbatch, qsub or bsub, and those of lam, replace the earlier ones:

  lam resume 4711 --mem=64G

The command says so if the script has been edited since.

JOB is the batch system's id, such as 4711, 4711_3 or '4711[3]', or the full name that
lam jobs -o wide lists. --lam-dir says where to look for it. The output and exit status
are those of the submit command. See docs/jobs.md.

If the cluster has a job of that number, resume that one after "lam suspend". A preempted
job stays paused until the urgent job has ended.`

func newResume(a *App) *cobra.Command {
	return &cobra.Command{
		Use:                   "resume JOB [OPTIONS]",
		Short:                 "Resume a batch job from its checkpoint, or a suspended job",
		Long:                  resumeLong,
		DisableFlagParsing:    true, // most of them are sbatch's
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if slices.Contains(args, "-h") || slices.Contains(args, "--help") {
				return cmd.Help()
			}
			return batch.Product{}.Jobs(&a.Invocation, a.clusterMayHave).Resume(cmd, args, func(word string) error {
				return resumeSuspended(cmd, a, word, args)
			})
		},
	}
}

// resumeSuspended resumes a job of the cluster.
func resumeSuspended(cmd *cobra.Command, a *App, word string, args []string) error {
	return a.withClusterJob(word, func(c *control.Client, id job.ID) error {
		if err := cmd.Flags().Parse(args); err != nil {
			if !a.clusterMayHave(cmd.Context(), id) {
				return cmdline.Usage("%s", cmdline.NoBatchJob(word))
			}
			return cmdline.FlagError(cmd, err)
		}
		if err := cmdline.Exactly("JOB")(cmd, cmd.Flags().Args()); err != nil {
			return err
		}
		if err := c.Do(cmd.Context(), id, control.Resume); err != nil {
			return err
		}
		if j, err := c.Job(cmd.Context(), id); err == nil && j.YieldsTo != 0 { // it is resumed in any case
			a.Note("job %v stands still until urgent job %v has ended", id, j.YieldsTo)
		}
		return nil
	})
}
