package commands

import (
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/cli/cmdline"
)

const schedulerLong = `Submit a batch script to %[2]s so that it survives time limits and the loss
of nodes. Write lam %[1]s in place of %[1]s, and leave the script as it is:

  lam %[1]s %[3]s

The script is checkpointed with everything it runs, periodically and before the time
limit, and continues where it was in the job's next run. See docs/guide/schedulers.md.
"lam jobs" lists it. It may also come from the standard input, or be a command, as
far as %[1]s allows that.

All options but those below go to %[1]s, and the output and exit status are %[1]s's.
Variables preset the options below: LAM_BATCH_INTERVAL=30m means --lam-interval=30m.`

func newQsub(in *cmdline.Invocation) *cobra.Command {
	return newSubmitCommand(in, "qsub", "[SCRIPT [ARG]...]", "Submit a protected batch script to PBS or Grid Engine",
		fmt.Sprintf(schedulerLong, "qsub", "PBS or Grid Engine", "--lam-spares 1 job.sh"))
}

func newBsub(in *cmdline.Invocation) *cobra.Command {
	return newSubmitCommand(in, "bsub", "[COMMAND [ARG]...]", "Submit a protected batch script to LSF", fmt.Sprintf(schedulerLong, "bsub", "LSF", "-W 24:00 < job.sh"))
}

// newSubmitCommand returns the command that takes the place of a scheduler's.
func newSubmitCommand(in *cmdline.Invocation, name, operands, short, long string) *cobra.Command {
	var o options
	own := o.scriptFlags()
	cmd := &cobra.Command{
		Use:                   name + " [OPTIONS] " + operands,
		Short:                 short,
		Long:                  long,
		DisableFlagParsing:    true, // most of them are the scheduler's
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			scheduler := known.BySubmit(name, os.Getenv)
			c, err := script.Parser{Scheduler: scheduler, Own: own}.Parse(cmd.Context(), args)
			if err == nil && script.Wrapped() {
				return passExit(script.PassOn(cmd.Context(), name, c))
			}
			if slices.ContainsFunc(c.Options, func(word string) bool { return system.HasWord(scheduler.Traits().Help, word) }) {
				return cmd.Help()
			}
			if err != nil {
				return cmdline.Usage("%v", err)
			}
			return o.submit(cmd, in, own, &script.Submission{Command: c, Scheduler: scheduler})
		},
	}
	cmd.Flags().AddFlagSet(own) // for the help text
	return cmd
}
