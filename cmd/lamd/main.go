// Command lamd is the daemon of a node, and the processes around it. Users
// start none of them by hand: lam boot does.
package main

import (
	"context"
	"os"

	"github.com/lampause/lampause/internal/lamdmain"
)

func main() { os.Exit(lamdmain.Main(context.Background(), os.Args)) }
