package commands

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/testjob"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
)

// NewQueue returns the site's batch system for test jobs. args are options of lam sbatch, lam qsub or lam bsub.
//
// Expected errors: those for users about the options, or about a site without a batch system.
func NewQueue(ctx context.Context, in *cmdline.Invocation, args []string) (*testjob.Queue, error) {
	scheduler, err := testjob.FindScheduler(in.Env.Get)
	if err != nil {
		return nil, cmdline.WithExit(job.ExitConfig, err)
	}
	var o options
	own := o.scriptFlags()
	c, err := script.Parser{Scheduler: scheduler, Own: own}.Parse(ctx, args)
	if err == nil {
		err = testjob.CheckOptions(scheduler, c)
	}
	if err != nil {
		return nil, cmdline.Usage("%v", err)
	}
	help := &cobra.Command{Use: "lam " + scheduler.Traits().Submit} // for the message about a wrong option
	help.Flags().AddFlagSet(own)
	if err := o.parseScriptFlags(help, in.Settings, own, c.Own); err != nil {
		return nil, err
	}
	config := testjob.Config{Scheduler: scheduler, Options: c.Options, Own: c.Own, Dir: o.dir, Getenv: in.Env.Get, Spares: -1}
	if o.given("lam-spares") {
		config.Spares = o.spares
	}
	if config.Lam, err = os.Executable(); err != nil {
		return nil, err
	}
	return testjob.NewQueue(config), nil
}
