package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/usertext/nearest"
)

const rootLong = `lam sbatch submits a job script that survives time limits and node failures:

  lam sbatch job.sh
  lam jobs

Without a batch system, lam boots a cluster for mpirun. When a node dies, the surviving
ranks are rolled back in place to the last checkpoint, and the lost ranks restart on
spare nodes. A first cluster, four nodes and a spare on this machine:

  lam boot --local 4 --spares 1
  mpirun -n 4 ./program
  lam nodes
  lam halt

Exit codes, variables, configuration files and host files: docs/cli.md.`

// newRoot builds the command tree.
func newRoot(a *App) *cobra.Command {
	root := &cobra.Command{
		Use:           "lam",
		Short:         "MPI jobs that survive the loss of nodes",
		Long:          rootLong,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownCommand(cmd, args[0])
			}
			return cmd.Help()
		},
	}
	root.SetIn(a.Stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 100 "))
	root.SetFlagErrorFunc(cmdline.FlagError)
	root.SuggestionsMinimumDistance = 2
	root.PersistentFlags().VarP((*formatFlag)(&a.Format), "output", "o", "how to print: table, wide (nothing shortened) or json")
	root.CompletionOptions.DisableDefaultCmd = true
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: "Commands " + title + ":"})
		for _, c := range commands {
			c.GroupID = title
			root.AddCommand(c)
		}
	}
	b := batch.Product{}.Commands(&a.Invocation)
	// The order decides between equally good suggestions for an unknown command.
	group("that run a program", b.Sbatch, b.Qsub, b.Bsub, b.Protect, newRun(a), b.Srun, b.Batch, b.Proc)
	group("that show jobs", newJobs(a), newJob(a), newAttach(a), newEvents(a), newWeb(a), newAside(a))
	group("that control a job", newCheckpoint(a), newRestart(a), newSuspend(a), newResume(a), newVacate(a), newKill(a), b.Clean)
	group("for a cluster", newBoot(a), newHalt(a), newNodes(a), newSpares(a), newGrow(a), newShrink(a), newDrain(a))
	group("that try lampause", newDoctor(a), newDemo(a), newBench(a), newFail(a), newRevive(a))
	root.AddCommand(newVersion(a.printer()), newCompletion(a.printer()), newPrivate(a))
	root.AddCommand(b.Hidden...)
	return root
}

// formatFlag is the value of -o.
type formatFlag string

// String, Set and Type implement pflag.Value.
func (f *formatFlag) String() string { return string(*f) }

// Set accepts a known format only.
func (f *formatFlag) Set(s string) error {
	if s != cmdline.FormatTable && s != cmdline.FormatWide && s != cmdline.FormatJSON {
		return fmt.Errorf("must be table, wide or json")
	}
	*f = formatFlag(s)
	return nil
}

// Type names the kind of value in help texts.
func (f *formatFlag) Type() string { return "format" }

// unknownCommand names the nearest command there is.
func unknownCommand(cmd *cobra.Command, word string) error {
	if s := cmd.SuggestionsFor(word); len(s) > 0 {
		return cmdline.Usage("unknown command %q; did you mean %q? (%s --help lists all)", word, cmp.Or(nearest.Word(word, s), s[0]), cmd.CommandPath())
	}
	return cmdline.Usage("unknown command %q (%s --help lists all)", word, cmd.CommandPath())
}

// exactly makes a one-line usage error of a wrong number of arguments. words
// name them, in order.
func exactly(words ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(words):
			return cmdline.Usage("missing %s: %s %s", words[len(args)], cmd.CommandPath(), strings.Join(words, " "))
		case len(args) > len(words):
			return cmdline.Usage("unexpected argument %q: %s", args[len(words)], strings.TrimSpace(cmd.CommandPath()+" "+strings.Join(words, " ")))
		}
		return nil
	}
}
