package rerun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun/replay"
	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// StopAdvice follows the reason.
const StopAdvice = "the script is ended here. It starts from its first line in every run; submitted with lam sbatch, it runs each line once"

// FindShell returns the batch script that has started a command.
func FindShell(command int) *shell.Script {
	names := []string{"SLURM_JOB_ID"}
	for _, v := range system.JobVariables()[1:] {
		names = append(names, v[0])
	}
	s := shell.Find(command, append(names, "_CONDOR_JOB_AD", system.JobVariable)) // last, as scripts set it themselves
	return &s
}

// spoiledError lists what the repeated lines have done, or are about to do.
type spoiledError struct{ conflicts []job.Conflict }

func (e spoiledError) Error() string {
	const most = 50
	text := "the script has run again, and these files may not be those of an undisturbed run:"
	for _, c := range e.conflicts[:min(most, len(e.conflicts))] {
		text += "\n  " + c.Path + " " + c.What
	}
	if more := len(e.conflicts) - most; more > 0 {
		text += fmt.Sprintf("\n  and %d more", more)
	}
	return text + "\n  Correct them, then resume with --keep-changed"
}

// findingsError stands for the findings of a program that has ended with 0.
type findingsError struct{}

func (findingsError) Error() string {
	return "check what is named above, then resume with --keep-changed"
}

// ExitCode returns job.ExitInternal.
func (findingsError) ExitCode() int { return job.ExitInternal }

// Conclude turns the result of a call into a StopError if the script must not go on. restoreOutput gives the call's
// output, which the script has emptied, what the program has printed so far.
//
// Precondition: exit was called.
func (g *Guard) Conclude(ctx context.Context, status unix.WaitStatus, err error, restoreOutput func(context.Context) error) error {
	if !g.InJob() {
		g.PrintNotes()
		return err
	}
	if err == nil && status.ExitStatus() == job.ExitInternal && len(g.Step.Record.Findings) > 0 && g.OnConflict != job.ConflictKeep {
		err = findingsError{}
	}
	refused := errors.As(err, &ledger.Refusal{}) || errors.Is(err, job.ErrConflict)
	if err == nil || errors.Is(err, system.ErrSaved) || !refused && !g.Step.Begun {
		g.PrintNotes()
		return err
	}
	if errors.As(err, &spoiledError{}) {
		g.Step.Record.DirID = g.Step.BeforeID // the record may be saved
	}
	return g.stop(ctx, errors.Join(err, restoreOutput(ctx)))
}

// stop leaves files and output as the last run did, and keeps this run's other calls from going on.
func (g *Guard) stop(ctx context.Context, why error) error {
	l := g.Step.Ledger
	if host.HasBytes(filepath.Join(l.Dir, ledger.CallsName)) {
		if err := g.withHistory(ctx, (*replay.History).Abandon); !errors.As(why, &spoiledError{}) {
			why = errors.Join(why, err)
		}
		why = errors.Join(why, l.Update(ctx, func(all *ledger.Calls) error {
			if len(g.Shell.Callers) > 0 { // a person may repeat the command
				all.Stopped = l.Job.Run
			}
			return nil
		}))
	}
	g.PrintNotes()
	advice := StopAdvice + l.Job.ResumeHint()
	if g.Say(advice); !g.printsToLog() {
		g.sayInLog(advice + ":\n  " + why.Error())
	}
	return call.StopError{Err: why}
}

// printsToLog reports whether the call's standard error is the script's.
func (g *Guard) printsToLog() bool {
	return host.Target(g.Shell.PID(), 2) == host.Target(os.Getpid(), int(g.Stdio[2].Fd()))
}

// sayInLog prints a message to the script's standard error, and reports whether it could.
func (g *Guard) sayInLog(text string) bool {
	if g.printsToLog() {
		g.Say(text)
		return true
	}
	if host.OpenFlags(g.Shell.PID(), 2)&os.O_APPEND == 0 { // the script would write over it
		return false
	}
	log, err := os.OpenFile(procfs.FDPath(g.Shell.PID(), 2), os.O_WRONLY|os.O_APPEND|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	_, err = fmt.Fprintln(log, "lam: "+text)
	return errors.Join(err, log.Close()) == nil
}

// How long a new call waits for the script to call an interrupted step beside it: if the script runs nothing else,
// and if it does.
const waitAlone, waitBeside = time.Second, 30 * time.Second

// CheckRecognised refuses a new call that comes in the place of an interrupted step. It would start from the
// beginning in every run.
//
// Expected errors: Refusal; ctx's; those of the file system.
func (g *Guard) CheckRecognised(ctx context.Context) error {
	if !g.InJob() {
		return nil
	}
	s := g.Step
	s.Record.Call, s.Record.Returned = shell.Fingerprint(g.Shell.Command), false
	if s.Begun {
		return g.checkSameDir()
	}
	for begin := time.Now(); !s.Called; {
		others := g.Shell.Others()
		old, err := s.UnderOtherPath(func(old *ledger.Step) bool {
			r := &old.Record
			return r.Status == nil && len(r.Runs) > 0 && !r.Returned && !slices.Contains(others, r.Call)
		})
		if old == nil {
			return err
		}
		if waited := time.Since(begin); waited > waitBeside || waited > waitAlone && len(others) == 0 {
			return errors.Join(g.unrecognised(old.Record.Program), s.Forget(ctx), s.Ledger.Update(ctx, func(all *ledger.Calls) error {
				delete(all.Steps, s.Name)
				return nil
			}))
		}
		if !wait.Sleep(ctx, waitAlone/4) {
			return ctx.Err()
		}
	}
	return nil
}

// checkSameDir refuses a named call in another directory than that of its program, unless that was renamed.
func (g *Guard) checkSameDir() error {
	was := g.Step.Before
	if host.Resolved(g.MovedScratch(g.Step.Record.Scratch.Called).Path(was.Dir)) == host.Resolved(g.Program.Dir) {
		return nil
	}
	if id := g.Step.BeforeID; id == "" || id == host.DirID(g.Program.Dir) || g.OnConflict == job.ConflictKeep || g.Afresh {
		return replay.Remove(g.Step.ReplayDir()) // its paths are outdated
	}
	return g.unrecognised(was)
}

func (g *Guard) unrecognised(was job.Program) error {
	return ledger.Refusal{Err: fmt.Errorf("this call is not the one that the last run interrupted, so the job would never end:\n"+
		"  then: %s, in %s\n  now:  %s, in %s\n  Keep command and directory the same in every run: use the job id in place of mktemp, date or $$",
		strings.Join(was.Argv, " "), was.Dir, strings.Join(g.Program.Argv, " "), g.Program.Dir)}
}
