package commands

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// exitJob ends a run whose program is stored, where the batch system waits for the job to exit. A script
// around this process must run neither its next line nor its traps.
func (r *runner) exitJob(ctx context.Context, code int) error {
	code = system.ExitCode(r.system, code)
	callers := r.rules.Callers()
	if len(callers) == 0 {
		return cmdline.Ended(code)
	}
	if memory, err := os.Open(procfs.Path(r.rules.Leader, "mem")); err == nil { // it takes the same right as tracing
		memory.Close()
	} else if r.rules.ExitCode != 0 {
		if !slices.ContainsFunc(callers, func(pid int) bool { return !passesStatus(shell.Text(pid)) }) {
			return cmdline.Ended(code)
		}
		r.Note(`cannot make the script exit with %d, so the job is not run again: %v. Append "|| exit" to the calls of lam batch, `+
			`and resume with LAM_BATCH_JOB set to the name that lam jobs -o wide lists`, code, err)
	}
	slices.Reverse(callers)
	solo.Terminate(ctx, callers, code)
	return cmdline.Ended(code)
}

var (
	shellComment = regexp.MustCompile(`(?m)(^|\s)#.*|\\\n`)
	batchCall    = regexp.MustCompile(`\blam"?\s+batch\b`)
	exitingCall  = regexp.MustCompile(batchCall.String() + `(>&|[^|;&\n])*(\|\|\s*exit( \$\?)?[ \t]*(\n|$)|\s*$)`)
)

// passesStatus reports whether a script visibly exits with the status of every failed call of lam batch.
func passesStatus(script string) bool {
	script = shellComment.ReplaceAllString(script, "$1")
	calls := len(batchCall.FindAllString(script, -1))
	return calls > 0 && calls == len(exitingCall.FindAllString(script, -1))
}

func newFollowStops() *cobra.Command {
	return &cobra.Command{
		Use: carry.FollowCommand + " PID", Short: "Suspend the program of lam batch together with it",
		Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			pid, err := strconv.Atoi(args[0])
			if err == nil {
				carry.FollowStops(pid, os.Stdin)
			}
			return err
		},
	}
}

// restoreOutput refills the job's output, which the batch system has emptied, if a run fails before carry.Run.
func (r *runner) restoreOutput(ctx context.Context, failure error) {
	s, ok := slurm.Detect(r.Env.Get)
	if failure == nil || r.carried || !ok || !r.isJob() || !system.Continues(r.Env.Get) {
		return
	}
	dir, _ := r.directory(s, ".") // then nothing is found
	if err := carry.RestoreOutput(ctx, carry.Config{
		System: s, Dir: dir, Script: r.script, Stdio: streams.Stdio{os.Stdin, os.Stdout, os.Stderr}, Outputs: slurm.ScriptOutputs(r.Env.Get),
		Say: func(text string) { r.Note("%s", text) },
	}); err != nil {
		r.Note("the output of earlier runs comes back when the job resumes: %v", err)
	}
}
