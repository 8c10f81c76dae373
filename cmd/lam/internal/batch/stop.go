package batch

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

	"github.com/lampause/lampause/cmd/lam/internal/batch/replay"
	"github.com/lampause/lampause/cmd/lam/internal/batch/shell"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// StopError says that the calling script has to be ended: its next lines would work on the wrong files, and could
// end with 0.
type StopError struct{ error }

// Unwrap returns the reason.
func (e StopError) Unwrap() error { return e.error }

// stopAdvice follows the reason.
const stopAdvice = "the script is ended here. It starts from its first line in every run; submitted with lam sbatch, it runs each line once"

// FindShell returns the batch script that has started a command.
func FindShell(command int) *shell.Script {
	names := []string{"SLURM_JOB_ID"}
	for _, v := range jobVariables()[1:] {
		names = append(names, v[0])
	}
	s := shell.Find(command, append(names, "_CONDOR_JOB_AD", jobVariable)) // last, as scripts set it themselves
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

// conclude turns the result of a call into a StopError if the script must not go on.
func (c *carrier) conclude(ctx context.Context, status unix.WaitStatus, err error) error {
	if !c.guards() {
		if c.Shell != nil && c.Script == nil && errors.As(err, &Refusal{}) && c.step == nil {
			c.Say(stopAdvice)
			return StopError{err}
		}
		return err
	}
	r := &c.step.Record
	if refusal := c.exit(ctx); err == nil {
		err = refusal
	}
	if err == nil && status.ExitStatus() == job.ExitInternal && len(r.Findings) > 0 && c.OnConflict != job.ConflictKeep {
		err = findingsError{}
	}
	refused := errors.As(err, &Refusal{}) || errors.Is(err, job.ErrConflict)
	if err == nil || errors.Is(err, ErrSaved) || !refused && !c.step.begun {
		c.sayUnsaid()
		return err
	}
	return c.stop(ctx, err)
}

// stop leaves files and output as the last run did, and keeps this run's other calls from going on.
func (c *carrier) stop(ctx context.Context, why error) error {
	l := c.step.ledger
	if errors.As(why, &spoiledError{}) && c.streams.step == nil {
		c.step.Record.DirID = c.step.beforeID // the record may be saved
		why = errors.Join(why, c.restoreOutput(ctx))
	}
	if hasBytes(filepath.Join(l.dir, callsName)) {
		if err := c.withHistory(ctx, (*replay.History).Abandon); !errors.As(why, &spoiledError{}) {
			why = errors.Join(why, err)
		}
		why = errors.Join(why, l.update(ctx, func(all *calls) error {
			if len(c.Shell.Callers) > 0 { // a person may repeat the command
				all.Stopped = l.job.Run
			}
			return nil
		}))
	}
	c.sayUnsaid()
	advice := stopAdvice + l.job.goOn()
	if c.Say(advice); !c.printsToLog() {
		c.sayInLog(advice + ":\n  " + why.Error())
	}
	return StopError{why}
}

// restoreOutput gives the call's output, which the script has emptied, what the program has printed so far.
func (c *carrier) restoreOutput(ctx context.Context) error {
	mark := &c.step.Record.End
	if c.step.Record.Status == nil {
		var err error
		if mark, err = c.step.newestMark(); mark == nil {
			return err
		}
	}
	if err := c.openStreams(ctx, mark, false); err != nil {
		return err
	}
	return errors.Join(c.streams.started(), c.streams.drain())
}

// stopped reports whether a call has ended this run's script.
func (l *Ledger) stopped() bool {
	var c calls
	return readJSON(filepath.Join(l.dir, callsName), &c) == nil && c.Stopped != "" && c.Stopped == l.job.Run
}

// printsToLog reports whether the call's standard error is the script's.
func (c *carrier) printsToLog() bool {
	return target(c.Shell.PID(), 2) == target(os.Getpid(), int(c.Stdio[2].Fd()))
}

// sayInLog prints a message to the script's standard error, and reports whether it could.
func (c *carrier) sayInLog(text string) bool {
	if c.printsToLog() {
		c.Say(text)
		return true
	}
	if openFlags(c.Shell.PID(), 2)&os.O_APPEND == 0 { // the script would write over it
		return false
	}
	log, err := os.OpenFile(procfs.FDPath(c.Shell.PID(), 2), os.O_WRONLY|os.O_APPEND|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	_, err = fmt.Fprintln(log, "lam: "+text)
	return errors.Join(err, log.Close()) == nil
}

// How long a new call waits for the script to call an interrupted step beside it: if the script runs nothing else,
// and if it does.
const waitAlone, waitBeside = time.Second, 30 * time.Second

// checkRecognised refuses a new call that comes in the place of an interrupted step. It would start from the
// beginning in every run.
//
// Expected errors: Refusal; ctx's; those of the file system.
func (c *carrier) checkRecognised(ctx context.Context) error {
	if !c.guards() {
		return nil
	}
	s := c.step
	s.Record.Call, s.Record.Returned = shell.Fingerprint(c.Shell.Command), false
	if s.begun {
		return c.checkSameDir()
	}
	for begin := time.Now(); !s.called; {
		others := c.Shell.Others()
		old, err := s.underOtherPath(func(old *Step) bool {
			r := &old.Record
			return r.Status == nil && len(r.Runs) > 0 && !r.Returned && !slices.Contains(others, r.Call)
		})
		if old == nil {
			return err
		}
		if waited := time.Since(begin); waited > waitBeside || waited > waitAlone && len(others) == 0 {
			return errors.Join(c.unrecognised(old.Record.Program), s.Forget(ctx), s.ledger.update(ctx, func(all *calls) error {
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
func (c *carrier) checkSameDir() error {
	was := c.step.before
	if resolved(c.movedScratch(c.step.Record.Scratch.Called).path(was.Dir)) == resolved(c.Program.Dir) {
		return nil
	}
	if id := c.step.beforeID; id == "" || id == dirID(c.Program.Dir) || c.OnConflict == job.ConflictKeep || c.Afresh {
		return replay.Remove(c.step.ledger.replayDir()) // its paths are outdated
	}
	return c.unrecognised(was)
}

func (c *carrier) unrecognised(was job.Program) error {
	return Refusal{fmt.Errorf("this call is not the one that the last run interrupted, so the job would never end:\n"+
		"  then: %s, in %s\n  now:  %s, in %s\n  Keep command and directory the same in every run: use the job id in place of mktemp, date or $$",
		strings.Join(was.Argv, " "), was.Dir, strings.Join(c.Program.Argv, " "), c.Program.Dir)}
}
