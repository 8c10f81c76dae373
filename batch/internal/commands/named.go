package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// named is the batch job of a command line, or the tasks of its array. It implements cmdline.BatchJob.
type named struct {
	in     *cmdline.Invocation
	survey *catalog.Survey
	word   string
	jobs   []*catalog.Job
}

func (n *named) Describe() error {
	if len(n.jobs) == 1 {
		return describeBatchJob(&n.in.Output, n.jobs[0])
	}
	return showBatchJobs(&n.in.Output, n.jobs)
}

func (n *named) SetAside() (_ []aside.Item, err error) {
	for _, j := range n.jobs {
		err = errors.Join(err, j.AsideErr)
	}
	return setAsideBy(n.jobs), err
}

func (n *named) Checkpoint(ctx context.Context) error {
	done, err := n.order(ctx, ledger.VerbCheckpoint)
	var all []control.Checkpointed
	for _, r := range done {
		for _, c := range r.Checkpoints {
			if all = append(all, c); n.in.Format != cmdline.FormatJSON {
				err = errors.Join(err, n.in.Say("job %s: %v", r.Job.ID, c))
			}
		}
	}
	switch {
	case n.in.Format != cmdline.FormatJSON || len(all) == 0:
		return err
	case len(all) == 1:
		return errors.Join(err, n.in.EmitJSON(all[0]))
	}
	return errors.Join(err, n.in.EmitJSON(all))
}

func (n *named) Vacate(ctx context.Context) error {
	done, err := n.order(ctx, ledger.VerbVacate)
	for _, r := range done {
		n.in.Note("job %s is stored; %s", r.Job.ID, r.Job.ResumeAdvice(n.nameOf(r.Job)))
	}
	return err
}

func (n *named) Kill(ctx context.Context) error {
	done, err := n.order(ctx, ledger.VerbKill)
	for _, r := range done {
		if j := r.Job; j.State == catalog.Queued && j.Checkpoint != nil {
			n.in.Note("job %s was waiting, so its checkpoint stays; `lam clean --remove %s` removes it", j.ID, n.nameOf(j))
		}
	}
	return err
}

// nameOf returns the full name of a job if the user has needed one, and else its id.
func (n *named) nameOf(j *catalog.Job) string {
	if n.word == catalog.FullName(j, n.word) {
		return j.Job
	}
	return j.ID
}

// order returns the results of the jobs that have obeyed. Tasks of an array that do not run are no error, unless
// none runs.
func (n *named) order(ctx context.Context, v ledger.Verb) (done []catalog.Result, failed error) {
	results := n.survey.Order(ctx, n.word, n.jobs, v)
	some := slices.ContainsFunc(results, func(r catalog.Result) bool { return !errors.Is(r.Err, catalog.ErrNotRunning) })
	for _, r := range results {
		j := r.Job
		switch {
		case r.Err == nil:
			done = append(done, r)
		case !errors.Is(r.Err, catalog.ErrNotRunning):
			failed = errors.Join(failed, fmt.Errorf("cannot %s job %s: %w", v, j.ID, r.Err))
		case !some:
			failed = cmp.Or(failed, n.refuseIdle(j, v))
		case j.Tasks > 0:
			n.in.Note("tasks of job %s that have not started are left as they are", j.ID)
		case j.State == catalog.Queued || j.State == catalog.Running:
			n.in.Note("job %s is left as it is: %s", j.ID, notRunningText(j, v))
		}
	}
	if failed != nil {
		failed = cmdline.WithExit(job.ExitInternal, failed)
	}
	return done, failed
}

// refuseIdle returns the error of an order that has found no running job. first is the first job of that name.
func (n *named) refuseIdle(first *catalog.Job, v ledger.Verb) error {
	if len(n.jobs) > 1 {
		return fmt.Errorf("cannot %s job %s: none of its tasks runs a protected program; `lam job %[2]s` lists them", v, n.word)
	}
	return fmt.Errorf("cannot %s job %s: %s", v, first.ID, notRunningText(first, v))
}

// notRunningText explains catalog.ErrNotRunning.
func notRunningText(j *catalog.Job, v ledger.Verb) string {
	text := fmt.Sprintf("it is %s, and runs no protected program", j.State)
	switch {
	case v != ledger.VerbKill:
	case j.State == catalog.Queued || j.State == catalog.Running:
		text += "; remove it with the batch system's command, such as qdel"
	case len(j.Left) > 0:
		text += fmt.Sprintf("; `lam clean --remove %s` removes what it has left", j.ID)
	}
	return text
}
