package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/version"
)

func newVersion(p printer) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  cmdline.Exactly(),
		RunE: func(*cobra.Command, []string) error {
			v := version.Build()
			if p.Format == cmdline.FormatJSON {
				return p.EmitJSON(v)
			}
			_, err := fmt.Fprintln(p.Stdout, v)
			return err
		},
	}
}

func newCompletion(p printer) *cobra.Command {
	return &cobra.Command{
		Use:       "completion SHELL",
		Short:     "Print a completion script for bash, zsh or fish",
		Example:   "  source <(lam completion bash)",
		ValidArgs: []string{"bash", "zsh", "fish"},
		Args:      cmdline.Exactly("SHELL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			switch args[0] {
			case "bash":
				return root.GenBashCompletionV2(p.Stdout, true)
			case "zsh":
				return root.GenZshCompletion(p.Stdout)
			case "fish":
				return root.GenFishCompletion(p.Stdout, true)
			}
			return cmdline.Usage("no completion for %q: bash, zsh or fish", args[0])
		},
	}
}
