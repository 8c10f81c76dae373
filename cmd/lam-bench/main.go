// Command lam-bench has the commands `lam bench` and `lam demo`. lam executes it with its own
// arguments, and it drives the lam that is installed next to it. It is a program of its own
// because checkpoints hold copies of lam, lamd and mpirun, which shall be small.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/lampause/lampause/cmd/lam-bench/internal/cli"
)

func main() {
	// The handlers stay until the exit: timeout(1) sends its signal twice, and the second must not replace the status.
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	os.Exit(cli.New().Run(ctx, os.Args[1:]))
}
