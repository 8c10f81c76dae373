// Package step stands in for srun and sbcast inside a protected script. It never talks to Slurm: it takes
// the allocation from the SLURM_* variables and starts the tasks itself, so they are in the script's
// checkpoint, and so is the stand-in.
//
//	srun --> agent of its own node --> tasks
//	  `----> keeper of another node --> agent --> tasks
//
// Package options reads the command line, layout and registry find room, Plan says what each node runs,
// and package node runs it. Scripts and people read srun's messages about tasks, so these keep its wording.
//
// Any of these processes may be frozen at any moment and resumed days later. Timers therefore use the
// monotonic clock, which stands still meanwhile, and none of them decides that something has failed.
package step

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"

	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/site"
)

// Command is the hidden subcommand of lam that equals the name srun.
const Command = "step"

// Names lists the programs of Slurm that lam stands in for when it is called by their name.
func Names() []string { return []string{"srun", "sbcast"} }

// Handles reports whether a command line of lam is for Main.
func Handles(argv []string) bool {
	return slices.Contains(Names(), filepath.Base(argv[0])) || len(argv) > 1 && argv[1] == Command
}

// Main runs a command line that Handles accepts, and returns the exit status.
func Main(ctx context.Context, argv []string) int {
	runtime.GOMAXPROCS(1) // every thread is in every checkpoint
	name, args := filepath.Base(argv[0]), argv[1:]
	run := srun
	switch {
	case slices.Equal(args, []string{Command, node.AgentFlag}):
		return node.Serve(ctx)
	case len(args) == 3 && args[0] == Command && args[1] == node.TaskFlag:
		return node.BecomeTask(ctx, args[2])
	case len(args) > 2 && args[0] == Command && args[1] == RankFlag:
		name, args, run = "srun", args[2:], becomeRank
	case name == "sbcast":
		run = sbcast
	case name != "srun":
		name, args = "srun", args[1:]
	}
	code, err := run(ctx, args)
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: error: %v\n", name, err)
		return cmp.Or(code, failureCode(err))
	}
	return code
}

func failureCode(err error) int {
	variable := "SLURM_EXIT_ERROR"
	if errors.Is(err, errBusy) {
		variable = "SLURM_EXIT_IMMEDIATE"
	}
	code, _ := strconv.ParseUint(os.Getenv(variable), 10, 8) // 0 if unset
	return max(int(code), 1)
}

func printHelp(usage string) {
	fmt.Fprintf(os.Stdout, "Usage: %s\n\nThis is lampause's stand-in for Slurm's command, with the options of its manual page.\n"+
		"See docs/srun.md of lampause for the differences.\n", usage)
}

func printVersion() {
	fmt.Fprintln(os.Stdout, "slurm", cmp.Or(site.Read(os.Getenv)["SLURM_VERSION"], "unknown"))
}

func srun(ctx context.Context, args []string) (int, error) {
	o, err := options.Parse(args, os.Getenv)
	switch {
	case err != nil:
		return 0, err
	case o.Help:
		printHelp("srun [OPTIONS] PROGRAM [ARG]...")
		return 0, nil
	case o.Version:
		printVersion()
		return 0, nil
	case o.MPI == "list":
		fmt.Fprint(os.Stdout, "MPI plugin types are...\n\tnone\n\tpmi2\n\tpmix\n")
		return 0, nil
	}
	job, err := ReadJob(os.Environ())
	if err != nil {
		return 0, err
	}
	return (&runner{job: job, options: o}).run(ctx)
}
