// Package cli has the commands lam bench and lam demo. They are written as those in
// cmd/lam/internal/cli, which lists the two with their summaries.
package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
)

// App is one invocation of lam-bench.
type App struct {
	cmdline.Invocation
}

// New returns the App of this process.
func New() *App { return &App{cmdline.FromProcess()} }

// printer shows results as tables, text or JSON. It has no settings, and reaches no cluster.
type printer struct {
	*cmdline.Output
}

func (a *App) printer() printer { return printer{&a.Output} }

// Run executes one command line of lam (without the program's name) and returns its exit code.
func (a *App) Run(ctx context.Context, args []string) int {
	root := newRoot(a)
	root.SetArgs(args)
	return cmdline.ReportError(a.Stderr, root.ExecuteContext(ctx))
}

// newRoot builds this program's part of lam's command tree.
func newRoot(a *App) *cobra.Command {
	root := cmdline.NewRoot(&a.Invocation)
	root.Long = `lam-bench is the program that "lam bench" and "lam demo" execute.`
	root.AddCommand(newBench(a), newDemo(a))
	return root
}
