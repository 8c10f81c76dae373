package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/selftest"
)

// stageSubmit is the stage that submits the test jobs.
const stageSubmit = "submit"

// separateSubmitOptions returns the arguments of lam with "--" after the --submit of lam doctor, as what follows is
// for the batch system.
func separateSubmitOptions(root *cobra.Command, args []string) []string {
	at := slices.Index(args, "--submit")
	if at < 0 || slices.Contains(args[at:], "--help") {
		return args
	}
	if cmd, _, err := root.Find(args[:at]); err != nil || cmd.Name() != "doctor" || slices.Index(args, "--") == at+1 {
		return args
	}
	return slices.Insert(slices.Clone(args), at+1, "--")
}

// testSite is lam doctor --submit. options are those of the batch system.
func (d *doctorCommand) testSite(cmd *cobra.Command, options []string) error {
	if d.quick || d.files != "" || d.on.given() {
		return cmdline.Usage("--submit goes with no other option of lam doctor than --wait and -o")
	}
	if !cmd.Flags().Changed("wait") {
		d.wait = selftest.DefaultQueueLimit
	}
	queue, err := batch.Product{}.Queue(cmd.Context(), &d.app.Invocation, options)
	if err != nil {
		return err
	}
	c, err := d.config()
	if err != nil {
		return err
	}
	argv := c.Stage(stageSubmit)
	if d.stage == stageSubmit {
		signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) // the jobs must be cancelled even if nobody reads the progress
		return selftest.ServeSubmit(cmd.Context(), d.selfTest(argv[0]), queue, d.app.Note, d.app.Stdin, d.app.Stdout)
	}
	return d.showSite(cmd.Context(), slices.Concat(argv, []string{"--wait", d.wait.String(), "--submit"}, options))
}

// showSite runs the stage that submits the jobs, and prints its verdicts.
func (d *doctorCommand) showSite(ctx context.Context, stage []string) error {
	all, err := selftest.Run(ctx, stage, nil, d.app.Stderr)
	if ctx.Err() != nil {
		return cmdline.WithExit(cmdline.ExitInterrupted, errors.New("interrupted"))
	}
	if err != nil {
		return err
	}
	return d.app.printer().showHealth(all)
}
