// Parts of this program run inside checkpoints. The runtime must not keep files of its control group open,
// as the group is gone at a restart.
//go:debug containermaxprocs=0

// Command lam starts, shows and ends clusters and jobs. See `lam --help`.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cmd/lam/internal/cli"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/lamd/lamdmain"
)

func main() { os.Exit(run()) }

func run() int {
	kernel.TrimProgramLater()
	if exit, ran := (batch.Product{}).RunStandIn(context.Background(), os.Args); ran {
		return exit
	}
	if lamdmain.Handles(os.Args) {
		return lamdmain.Main(context.Background(), os.Args)
	}
	// The handlers stay until the exit: timeout(1) sends its signal twice, and the second must not replace the status.
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	return cli.New().Run(ctx, os.Args[1:])
}
