package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/host/version"
)

func newVersion(a *App) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  exactly(),
		RunE: func(*cobra.Command, []string) error {
			v := version.Build()
			if a.Format == cmdline.FormatJSON {
				return a.EmitJSON(v)
			}
			_, err := fmt.Fprintln(a.Stdout, v)
			return err
		},
	}
}

func newCompletion(a *App) *cobra.Command {
	return &cobra.Command{
		Use:       "completion SHELL",
		Short:     "Print a completion script for bash, zsh or fish",
		Example:   "  source <(lam completion bash)",
		ValidArgs: []string{"bash", "zsh", "fish"},
		Args:      exactly("SHELL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			switch args[0] {
			case "bash":
				return root.GenBashCompletionV2(a.Stdout, true)
			case "zsh":
				return root.GenZshCompletion(a.Stdout)
			case "fish":
				return root.GenFishCompletion(a.Stdout, true)
			}
			return cmdline.Usage("no completion for %q: bash, zsh or fish", args[0])
		},
	}
}
