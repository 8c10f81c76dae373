package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpirun"
)

func newRun(a *App) *cobra.Command {
	return &cobra.Command{
		Use:                "run [OPTIONS] PROGRAM [ARGUMENTS]",
		Short:              "Run an MPI program (the same as mpirun)",
		Long:               mpirun.Usage("lam run"),
		DisableFlagParsing: true, // MPI users write -np and -genv A B
		RunE: func(cmd *cobra.Command, args []string) error {
			p, release, err := a.Process("lam run")
			if err != nil {
				return err
			}
			defer release()
			// The first Ctrl-C is the job's to handle: it must not cancel us.
			return cmdline.Ended(mpirun.Main(context.WithoutCancel(cmd.Context()), p, args))
		},
	}
}

const attachLong = `Continue where the job's mpirun stopped: print the unread output, forward signals, and
end with the job's exit code. Standard input is not forwarded.`

func newAttach(a *App) *cobra.Command {
	var o mpirun.AttachOptions
	cmd := &cobra.Command{
		Use:   "attach JOB",
		Short: "Take over the output and the signals of a running job",
		Long:  attachLong,
		Args:  cmdline.Exactly("JOB"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withJob(cmd.Context(), jobWord{word: args[0]}, refuseBatchJob(args[0], "its output is in its log"), func(_ *control.Client, id job.ID) error {
				return a.attach(cmd.Context(), id, o)
			})
		},
	}
	f := cmd.Flags()
	f.BoolVarP(&o.Label, "label", "l", false, `begin every line with "[RANK] "`)
	f.StringVar(&o.OutputFile, "output-filename", "", "write the output to NAME.RANK.out and NAME.RANK.err")
	f.BoolVar(&o.FromStart, "from-start", false, "also print output that was already read; the last 16 MiB of each stream are kept")
	return cmd
}

// attach follows a job to its end. ctx gives values only: signals are the
// job's.
func (a *App) attach(ctx context.Context, id job.ID, o mpirun.AttachOptions) error {
	p, release, err := a.Process("lam attach")
	if err != nil {
		return err
	}
	defer release()
	return cmdline.Ended(mpirun.Attach(context.WithoutCancel(ctx), p, id, o))
}
