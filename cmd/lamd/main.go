// Parts of this program run inside checkpoints. The runtime must not keep files of its control group open,
// as the group is gone at a restart.
//go:debug containermaxprocs=0

// Command lamd is the daemon of a node, and the processes around it. Users
// start none of them by hand: lam boot does.
package main

import (
	"context"
	"os"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/lamd/lamdmain"
)

func main() {
	kernel.TrimProgramLater()
	os.Exit(lamdmain.Main(context.Background(), os.Args))
}
