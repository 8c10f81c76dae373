package proctool

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cmd/lam/internal/cli/fileflags"
	"github.com/lampause/lampause/cmd/lam/internal/solo"
	"github.com/lampause/lampause/internal/startfiles"
	"github.com/lampause/lampause/journal"
)

func newRun() *cobra.Command {
	var pidFile string
	var scope journal.Config
	cmd := &cobra.Command{
		Use:   "run CMD [ARG]...",
		Short: "Run a program so that it can be restarted",
		Long: `Run a program in private pid namespaces, so that "lam proc restart" can give it
its pids again. Signals are forwarded; the exit code is the program's, 128 + n
when signal n ended it.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usage("missing CMD: %s CMD [ARG]...", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if text := startfiles.GroupWarning(cmd.Context(), "./"); text != "" {
				cmd.PrintErrln("lam:", text)
			}
			return solo.Run(context.WithoutCancel(cmd.Context()), args, pidFile, scope)
		},
	}
	cmd.Flags().SetInterspersed(false)
	cmd.Flags().StringVar(&pidFile, "pid-file", "", "file to write the program's pid to")
	fileflags.Scope(cmd.Flags(), &scope)
	fileflags.Dirs(cmd.Flags(), &scope)
	return cmd
}
