package cli

import (
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
)

// benchProgram has the commands bench and demo, with their flags and help. They are not linked
// into lam, because checkpoints hold a copy of it.
const benchProgram = "lam-bench"

func newBench() *cobra.Command {
	return newBenchCommand("bench", "Measure what protection costs and what it saves")
}

func newDemo() *cobra.Command {
	return newBenchCommand("demo", "Show a job that survives the loss of a node")
}

// newBenchCommand lists a command of benchProgram among those of lam. Its RunE takes lam's whole command line.
func newBenchCommand(name, short string) *cobra.Command {
	return &cobra.Command{
		Use:         name,
		Short:       short,
		Annotations: map[string]string{"program": benchProgram},
		RunE:        func(_ *cobra.Command, args []string) error { return execBench(args) },
	}
}

// findBenchCommand returns the command of benchProgram that a command line runs, asks help for or
// completes; nil if it is about another one.
func findBenchCommand(root *cobra.Command, args []string) *cobra.Command {
	words := slices.DeleteFunc(slices.Clone(args), func(word string) bool {
		return word == "help" || word == cobra.ShellCompRequestCmd || word == cobra.ShellCompNoDescRequestCmd
	})
	if cmd, _, err := root.Find(words); err == nil && cmd.Annotations["program"] == benchProgram {
		return cmd
	}
	return nil
}

// execBench replaces this process by benchProgram, so that signals and the exit status need no forwarding.
func execBench(args []string) error {
	path, err := cmdline.FindProgram(benchProgram)
	if err != nil {
		return err
	}
	err = syscall.Exec(path, append([]string{path}, args...), os.Environ()) //nolint:gosec // our own program
	return fmt.Errorf("execute %s: %w", path, err)
}
