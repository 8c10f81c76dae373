// Package cli is the command line of lam: the root command and the commands
// of a cluster's life. Package batch adds those for batch jobs, and the program lam-bench
// has bench and demo. One App is made per invocation;
// nothing in the package is global, and nothing but the streams of the App is written to.
//
// To add a command, write newX(a *App) *cobra.Command in a file of its own and
// add it to the list in newRoot. If it has several steps, give its flags and steps a type, as
// restartCommand has. A command returns its error; Run prints it as
// one line, "lam: ...", and chooses the exit code. Its help text is also its page in
// docs/commands and its man page: after a change, run `./run docs`.
package cli

import (
	"context"

	"github.com/lampause/lampause/cli/cmdline"
)

// App is one invocation of lam.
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

// Run executes one command line (without the program's name) and returns its
// exit code.
func (a *App) Run(ctx context.Context, args []string) int {
	root := newRoot(a)
	if cmd := findBenchCommand(root, args); cmd != nil {
		return cmdline.ReportError(a.Stderr, cmd.RunE(cmd, args))
	}
	root.SetArgs(separateSubmitOptions(root, args))
	return cmdline.ReportError(a.Stderr, root.ExecuteContext(ctx))
}
