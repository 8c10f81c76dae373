package cli

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

const batchJobHelp = `JOB may also be a batch job, as for "lam job"; an array stands for its tasks. See
docs/jobs.md.`

const checkpointLong = `Take a checkpoint, and return when it is committed: every image is durable on as many
nodes as the job asks for. If it fails, the command gives the reason and ends with 70,
and the job runs on.

` + batchJobHelp + `

Shared directories:
Images are normally on the nodes' own disks. --to also stores them in a directory that
all nodes see, from which "lam restart DIR" starts the job on any cluster. A job has one
DIR, which holds nothing else. Only changes are written. DIR keeps two checkpoints, and
needs room for a third.

The journal of the job's files grows until the next checkpoint is stored in DIR. It is
discarded when less than a tenth of its disk is free; a restart from DIR then cannot
roll files back.

So that the job never runs on two clusters, its ranks are paused once DIR has been
unwritable or unmounted for 45 seconds. You may remove DIR at any time. If the job never
finished, also remove the .lampause-* directory beside its files.`

func newCheckpoint(a *App) *cobra.Command {
	var to string
	var w jobWord
	cmd := &cobra.Command{
		Use:   "checkpoint JOB",
		Short: "Take a checkpoint of a job now",
		Long:  checkpointLong,
		Args:  cmdline.Exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			w.word = args[0]
			return a.withJob(cmd.Context(), w, orderBatchJob(cmd, cmdline.BatchJob.Checkpoint), func(c *control.Client, id job.ID) error {
				if to != "" {
					return a.store(cmd, id, to, c.CheckpointTo)
				}
				stop := a.showProgress(cmd.Context(), awaited{job: id})
				done, err := c.Checkpoint(cmd.Context(), id)
				if stop(); err != nil {
					return err
				}
				if a.Format == cmdline.FormatJSON {
					return a.EmitJSON(done)
				}
				return a.Say("job %v: %v", id, done)
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "also store the checkpoint in `DIR`, which all nodes must see")
	cmd.Flags().StringVar(&w.dir, "lam-dir", "", cmdline.LamDirHelp)
	return cmd
}

// orderBatchJob is inBatch of withJob for a command that gives an order.
func orderBatchJob(cmd *cobra.Command, order func(cmdline.BatchJob, context.Context) error) func(cmdline.BatchJob) error {
	return func(j cmdline.BatchJob) error {
		if cmd.Flags().Changed("to") {
			return cmdline.Usage("--to is for the jobs of a cluster; a batch job keeps its checkpoints in its --lam-dir")
		}
		return order(j, cmd.Context())
	}
}

// store stores a checkpoint of a job in a shared directory, and says so.
func (a *App) store(cmd *cobra.Command, id job.ID, dir string, do func(context.Context, job.ID, string) (control.Checkpointed, error)) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("--to: %w", err)
	}
	stop := a.showProgress(cmd.Context(), awaited{job: id, stores: true})
	done, err := do(cmd.Context(), id, dir)
	if stop(); err != nil {
		return err
	}
	if a.Format == cmdline.FormatJSON {
		return a.EmitJSON(done)
	}
	return a.Say("job %v: epoch %d is in %s, %s, of which %s had to be written, stall %.1f ms",
		id, done.Epoch, done.Dir, job.SizeText(done.Bytes), job.SizeText(done.Stored), done.StallMS)
}

func newSuspend(a *App) *cobra.Command {
	return &cobra.Command{
		Use:   "suspend JOB",
		Short: "Stop the ranks of a job where they are",
		Long: `Pause the ranks of a job until "lam resume". They keep their memory and their nodes;
no checkpoint is taken.`,
		Args: cmdline.Exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withJob(cmd.Context(), jobWord{word: args[0]}, refuseBatchJob(args[0], "`lam vacate` stops it"), func(c *control.Client, id job.ID) error {
				return c.Do(cmd.Context(), id, control.Suspend)
			})
		},
	}
}

const vacateLong = `Take a checkpoint, end the ranks and free the nodes. The job's mpirun ends with 75, and
"lam restart" resumes the job. --to works as for "lam checkpoint"; if storing fails, the
job runs on.

` + batchJobHelp + ` The job ends with 75 and is not requeued; the command says how to resume it.`

func newVacate(a *App) *cobra.Command {
	var to string
	var w jobWord
	cmd := &cobra.Command{
		Use:   "vacate JOB",
		Short: "Checkpoint a job and free its nodes",
		Long:  vacateLong,
		Args:  cmdline.Exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			w.word = args[0]
			return a.withJob(cmd.Context(), w, orderBatchJob(cmd, cmdline.BatchJob.Vacate), func(c *control.Client, id job.ID) error {
				if to != "" {
					return a.store(cmd, id, to, c.VacateTo)
				}
				defer a.showProgress(cmd.Context(), awaited{job: id})()
				return c.Do(cmd.Context(), id, control.Vacate)
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "also store the checkpoint in `DIR`, which all nodes must see")
	cmd.Flags().StringVar(&w.dir, "lam-dir", "", cmdline.LamDirHelp)
	return cmd
}

const killLong = `Kill all ranks of a job and remove its images.

` + batchJobHelp + ` While a cluster answers, a bare number never names a batch job: give its
full name, such as slurm-CLUSTER-4711.`

func newKill(a *App) *cobra.Command {
	w := jobWord{kills: true}
	cmd := &cobra.Command{
		Use:   "kill JOB",
		Short: "End a job at once",
		Long:  killLong,
		Args:  cmdline.Exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			w.word = args[0]
			return a.withJob(cmd.Context(), w, orderBatchJob(cmd, cmdline.BatchJob.Kill), func(c *control.Client, id job.ID) error {
				return c.Do(cmd.Context(), id, control.Kill)
			})
		},
	}
	cmd.Flags().StringVar(&w.dir, "lam-dir", "", cmdline.LamDirHelp)
	return cmd
}
