package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// ScriptStep is the name of the step of a whole batch script, whose path changes from run to run.
const ScriptStep = "script"

// requestName is the file of a request in a ledger. It lives as long as the checkpoints, and is as private.
const requestName = ".request.json"

type request struct {
	Job     string          `json:"job"` // that was submitted so
	Request *script.Request `json:"request"`
}

// Scheduler returns the job's batch system; nil for one to which lam cannot submit.
func (j *Job) Scheduler() system.Scheduler { return known.ByKind(j.owners.Calls.Identity(j.Job).Kind) }

// Request returns how the job was submitted.
//
// Expected errors: one that says why it cannot be resumed, or how the user can do that.
func (j *Job) Request(warn func(string)) (*script.Request, error) {
	inSlurm := slices.ContainsFunc(j.names(), inSlurm)
	if err := j.busy(!inSlurm || j.silence() == nil); err != nil {
		return nil, err
	}
	if j.stored == nil {
		return nil, errors.New("it has no checkpoint; submit it anew")
	}
	var kept request
	err := format.Load(filepath.Join(j.Dir, requestName), &kept)
	if err == nil && kept.Request != nil || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return kept.Request, err
	}
	if inSlurm && j.stored.Step == ScriptStep {
		r, err := script.InstalledRequest((&ledger.Step{Dir: j.stored.Dir}).ScriptDir(), j.stored.Program)
		if err != nil {
			return nil, err
		}
		if outputs := slices.Collect(maps.Keys(j.ledger.Calls.Outputs)); len(outputs) == 1 {
			r.Options = append(r.Options, "--output="+strings.ReplaceAll(outputs[0], "%", "%%")) // releases know it by its path
		}
		warn(fmt.Sprintf("the command line of job %s is not recorded: it gets its #SBATCH lines, %s, and the options given now", j.ID, system.ShellCommand(r.Options)))
		return r, nil
	}
	return nil, errors.New(j.byHand(inSlurm))
}

// ResumeAdvice says how the user continues a job that has a stored program. name is what the user calls the job.
func (j *Job) ResumeAdvice(name string) string {
	inSlurm := slices.ContainsFunc(j.names(), inSlurm)
	if inSlurm && j.stored.Step == ScriptStep || !gone(filepath.Join(j.Dir, requestName)) {
		return fmt.Sprintf("`lam resume %s` continues it", usertext.ShellWord(name))
	}
	return j.byHand(inSlurm)
}

// byHand says how the user resumes a job that lam cannot submit.
func (j *Job) byHand(inSlurm bool) string {
	p, dir := j.stored.Program, usertext.ShellWord(filepath.Dir(j.Dir))
	switch {
	case inSlurm:
		return fmt.Sprintf("its script is not recorded; submit it with its options as before: %s=%s LAM_BATCH_DIR=%s sbatch --export=ALL SCRIPT", system.JobVariable, j.Job, dir)
	case strings.HasPrefix(j.Job, "job-") && slices.Contains([]system.Kind{system.KindOther, system.KindLSF}, j.owners.Calls.Identity(j.Job).Kind):
		return fmt.Sprintf("lam cannot submit it; once the job has ended, submit it as before with %s=%s LAM_BATCH_DIR=%s in its environment. By hand, start it under setsid: each run needs a session of its own", system.JobVariable, j.Job, dir)
	case strings.HasPrefix(j.Job, "job-"):
		return fmt.Sprintf("its script is not recorded; once the job has left the queue, submit it as before with two more variables, as by: qsub -v %s=%s,LAM_BATCH_DIR=%s SCRIPT", system.JobVariable, j.Job, dir)
	}
	if !j.stored.NamedByCommand() {
		dir += " --lam-name " + j.stored.Step
	}
	return fmt.Sprintf("it ran outside of a batch system; repeat its command: cd %s && lam batch --lam-dir %s %s", usertext.ShellWord(p.Dir), dir, system.ShellCommand(p.Argv))
}

// Resume submits the Request of j. sub.Accepted gets the id of the new job.
//
// Expected errors: those of script.Submission.Again.
func (s *Survey) Resume(ctx context.Context, j *Job, r *script.Request, sub *script.Submission) error {
	if _, err := j.owners.CheckEnded(ctx, known.NewClient(s.getenv)); errors.As(err, &ledger.AliveError{}) { // squeue may hide it
		return &apierror.Exit{Code: job.ExitUsage, Err: fmt.Errorf("cannot resume %s: %w", j.ID, err)}
	}
	if cluster := system.ParseName(j.names()[len(j.ResumedAs)]).Cluster; cluster != "" && cluster != slurm.ClientOf(s.queues).DefaultCluster(ctx) {
		sub.Options = append([]string{"--clusters=" + cluster}, sub.Options...)
	}
	return resubmit(ctx, s.getenv, &j.ledger, *r, sub)
}

func resubmit(ctx context.Context, getenv func(string) string, l *ledger.Contents, r script.Request, sub *script.Submission) (err error) {
	if sub.Lam, err = os.Executable(); err != nil {
		return err
	}
	reserved, err := l.Reserve(ctx)
	if err != nil {
		return err
	}
	defer reserved.Close()
	began, accepted := time.Now(), sub.Accepted
	sub.Client, sub.Scheduler = known.NewClient(getenv), known.ByKind(r.Kind())
	sub.Accepted = func(a system.Accepted) {
		if a.Err == nil {
			a.Err = errors.Join(l.AddWaiting(ctx, a.Name, a.Identity, true), reserved.Close())
			_ = IndexOf(getenv).Submitted(a.Name, a.Identity, sub.Request().Name(), l.Dir, began) //nolint:errcheck // the ledger names it
		}
		if a.Err != nil {
			sub.Warn(fmt.Sprintf("job %s is submitted, but not recorded until it runs: %v", a.Number, a.Err))
		}
		accepted(a)
	}
	return sub.Again(ctx, r, l.Dir)
}
