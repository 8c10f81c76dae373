// Command mpirun runs an MPI program on the nodes of a lampause cluster. It is
// `lam run` under the name that people type. See `mpirun --help`.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/mpirun"
)

func main() { os.Exit(run()) }

func run() int {
	// Signals stay caught to the end: a late one would take the place of the job's exit code.
	p, _, err := mpirun.OSProcess("mpirun")
	if err != nil {
		fmt.Fprintf(os.Stderr, "mpirun: %v\n", err)
		return apierror.ExitCode(err)
	}
	p.Version = version.Build().String()
	return mpirun.Main(context.Background(), p, os.Args[1:])
}
