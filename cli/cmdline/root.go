package cmdline

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/internal/base/usertext/nearest"
)

// NewRoot returns the command lam with its global flags, and without subcommands.
func NewRoot(in *Invocation) *cobra.Command {
	root := &cobra.Command{
		Use:           "lam",
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return UnknownCommand(cmd, args[0])
			}
			return cmd.Help()
		},
	}
	root.SetIn(in.Stdin)
	root.SetOut(in.Stdout)
	root.SetErr(in.Stderr)
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 100 "))
	root.SetFlagErrorFunc(FlagError)
	root.SuggestionsMinimumDistance = 2
	root.PersistentFlags().VarP((*formatFlag)(&in.Format), "output", "o", "how to print: table, wide (nothing shortened) or json")
	root.CompletionOptions.DisableDefaultCmd = true
	return root
}

// formatFlag is the value of -o.
type formatFlag string

// String, Set and Type implement pflag.Value.
func (f *formatFlag) String() string { return string(*f) }

// Set accepts a known format only.
func (f *formatFlag) Set(s string) error {
	if s != FormatTable && s != FormatWide && s != FormatJSON {
		return fmt.Errorf("must be table, wide or json")
	}
	*f = formatFlag(s)
	return nil
}

// Type names the kind of value in help texts.
func (f *formatFlag) Type() string { return "format" }

// UnknownCommand names the nearest command there is.
func UnknownCommand(cmd *cobra.Command, word string) error {
	if s := cmd.SuggestionsFor(word); len(s) > 0 {
		return Usage("unknown command %q; did you mean %q? (%s --help lists all)", word, cmp.Or(nearest.Word(word, s), s[0]), cmd.CommandPath())
	}
	return Usage("unknown command %q (%s --help lists all)", word, cmd.CommandPath())
}

// Exactly makes a one-line usage error of a wrong number of arguments. words
// name them, in order.
func Exactly(words ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(words):
			return Usage("missing %s: %s %s", words[len(args)], cmd.CommandPath(), strings.Join(words, " "))
		case len(args) > len(words):
			return Usage("unexpected argument %q: %s", args[len(words)], strings.TrimSpace(cmd.CommandPath()+" "+strings.Join(words, " ")))
		}
		return nil
	}
}
