package proctool

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/journal"
)

const runLong = `Run a program in private pid and IPC namespaces, so that a restart can restore its pids.
Signals are forwarded, and the exit code is the program's. Of descriptors above 2, it
inherits those that its arguments name, and unlocked files that are read-only or empty.

Processes that the program leaves behind end with it. Those still reading its output may
finish, unless they are idle for 3 s, read nothing for a minute (10 minutes while
computing), or their pipe still has a writer after 10 s.`

func newRun() *cobra.Command {
	var pidFile string
	var scope journal.Config
	cmd := &cobra.Command{
		Use:   "run [flags] CMD [ARG]...",
		Short: "Run a program so that it can be restarted",
		Long:  runLong,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmdline.Usage("missing CMD: %s CMD [ARG]...", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return solo.Run(context.WithoutCancel(cmd.Context()), args, pidFile, scope)
		},
	}
	cmd.Flags().SetInterspersed(false)
	cmd.Flags().StringVar(&pidFile, "pid-file", "", "file to write the program's pid to")
	fileflags.Scope(cmd.Flags(), &scope)
	fileflags.Dirs(cmd.Flags(), &scope)
	return cmd
}
