package proctool

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/progress"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/trial"
)

const procLong = `Checkpoint, roll back and restart any program with its descendants, without a cluster or
privileges.

  lam proc run ./simulate &
  lam proc checkpoint --pid $! --out ckpt
  lam proc rollback --pid $! ckpt
  lam proc checkpoint --pid $! --out ckpt --kill
  lam proc restart ckpt

DIR@EPOCH selects an older image. An image is executable code, so it must belong to you
or to root.

Files:
The policies of --files are those of "mpirun". undo needs a program that was started by
lam proc run, and its journal, .lampause-* beside the working directory; otherwise
truncate applies. The journal is removed when the program finishes. Delete it yourself
if a killed program will not be restarted. A restart while the program still runs leaves
its files alone.

From temporary directories, an image holds what is mapped, and up to 64 MiB of open files
and of the directories named by --own.`

// Command returns the command `proc` with its subcommands. It prints JSON when
// the flag "output" of the command tree says "json". Errors that ask for an
// exit code have a method ExitCode() int.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "proc",
		Short: "Checkpoint, roll back and restart a single program",
		Long:  procLong,
	}
	cmd.AddCommand(newRun(), newCheckpoint(), newRollback(), newRestart(), newInspect(), newCheck(), newInit(), newTrial())
	return cmd
}

// What the commands print with -o json.
type (
	Checkpoint = solo.Checkpoint
	Rollback   = solo.Rollback
	Restart    = solo.Restart
	Obstacles  = solo.Obstacles
)

// newInit is pid 1 of the namespaces of run and restart.
func newInit() *cobra.Command {
	return &cobra.Command{
		Use: "init", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return sandbox.Serve(cmd.Context()) },
	}
}

// newTrial is the process that restores an image for --preflight.
func newTrial() *cobra.Command {
	return &cobra.Command{
		Use: trial.Command, Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error { return trial.Main(cmd.Context(), args) },
	}
}

// oneArg wants exactly one argument, called word.
func oneArg(word string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return cmdline.Usage("%s: want %s and nothing else", cmd.CommandPath(), word)
		}
		return nil
	}
}

// noArgs wants none.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return cmdline.Usage("unexpected argument %q: %s", args[0], cmd.CommandPath())
	}
	return nil
}

// wantsJSON reports whether -o json was given.
func wantsJSON(cmd *cobra.Command) bool {
	f := cmd.Flag("output")
	return f != nil && f.Value.String() == "json"
}

// report prints v as JSON, or else the lines.
func report(cmd *cobra.Command, v any, lines ...string) error {
	w := cmd.OutOrStdout()
	if !wantsJSON(cmd) {
		for _, l := range lines {
			if _, err := fmt.Fprintln(w, l); err != nil {
				return fmt.Errorf("print: %w", err)
			}
		}
		return nil
	}
	return cmdline.PrintJSON(w, v)
}

// status returns the line for progress, nil if none is wanted.
func status(cmd *cobra.Command) *progress.Line {
	if wantsJSON(cmd) {
		return nil
	}
	return progress.On(cmd.ErrOrStderr(), os.Getenv("TERM"))
}
