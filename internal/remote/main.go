package remote

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// Keeper is the subcommand that makes the program a keeper.
const Keeper = "keeper"

// Main is the program of keepers (`lamd keeper [LAUNCHER...]`) and, under the names ssh
// and rsh, that of clients. It returns the exit status.
func Main(ctx context.Context, name string, args []string) int {
	if name == Keeper {
		code, err := Keep(ctx, args)
		if err != nil {
			complain(err)
			return max(code, 1)
		}
		return code
	}
	parent := os.Getppid()
	r, err := ParseArgs(args)
	if leavesJob(r.Host) {
		err = becomeOriginal(name, args)
	}
	if err == nil {
		var code int
		if code, err = Run(ctx, r, os.Stdin, os.Stdout, os.Stderr); err == nil {
			return code
		}
	}
	// A launcher or a script that leaves its connections behind ends the job, and the
	// pods of the job end one by one.
	if !errors.Is(err, errLost) || os.Getppid() == parent {
		complain(err)
	}
	return notRun
}

// complain prints an error for the user: what programs in the job write is the job's output.
func complain(err error) {
	_, _ = fmt.Fprintf(os.Stderr, "lampause: %v\n", err) // nowhere to report it
}
