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

	"github.com/lampause/lampause/cmd/lam/internal/cli"
	"github.com/lampause/lampause/cmd/lam/internal/step"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/lamdmain"
)

func main() { os.Exit(run()) }

func run() int {
	kernel.TrimProgramLater()
	if step.Handles(os.Args) {
		return step.Main(context.Background(), os.Args)
	}
	if lamdmain.Handles(os.Args) {
		return lamdmain.Main(context.Background(), os.Args)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	return cli.New().Run(ctx, os.Args[1:])
}
