package testjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/selftest"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/wait"
)

// cancelAgain is how long a cancelled job has to leave the queue before it is cancelled again.
const cancelAgain = 20 * time.Second

// plainJob implements selftest.Job.
type plainJob struct {
	number   string
	identity system.Identity
	getenv   func(string) string
}

// Number implements selftest.Job.
func (j *plainJob) Number() string { return j.number }

// Status implements selftest.Job.
func (j *plainJob) Status(ctx context.Context) (selftest.JobStatus, error) {
	s, err := known.NewClient(j.getenv).Query(ctx, j.identity)
	return j.addReason(ctx, j.identity, selftest.JobStatus{Ended: s.Ended || s.Error != "", Running: s.Running, Why: cmp.Or(s.Error, s.State)}), err
}

var (
	reasonField = regexp.MustCompile(`JobState=PENDING Reason=(\S+)`)
	// lastingReason matches those that no waiting ends. Source: JOB REASON CODES in squeue(1).
	lastingReason = regexp.MustCompile(`^(Partition(TimeLimit|NodeLimit|Config)|BadConstraints|Invalid(QOS|Account)|(QOS|Assoc)M(ax|in)\w*PerJob(Limit)?|launch_failed\w*)$`)
)

// addReason adds why a job of Slurm waits. Slurm accepts jobs that exceed a limit, and never starts them.
func (j *plainJob) addReason(ctx context.Context, id system.Identity, s selftest.JobStatus) selftest.JobStatus {
	if s.Why != "PENDING" {
		return s
	}
	s.Why = ""
	client := slurm.ClientOf(known.NewClient(j.getenv))
	if client.DefaultCluster(ctx) != id.Cluster { // here, its number may be that of another job
		return s
	}
	text, _ := client.Control(ctx, "show", "job", id.Number) // then it just waits
	if m := reasonField.FindStringSubmatch(text); m != nil && m[1] != "None" {
		s.Why, s.Barred = m[1], lastingReason.MatchString(m[1])
		s.Ended = s.Barred
	}
	return s
}

// Remove implements selftest.Job.
func (j *plainJob) Remove(ctx context.Context) error { return j.cancel(ctx, j.identity) }

// cancel ends a job of the same batch system, and waits until it has left the queue.
func (j *plainJob) cancel(ctx context.Context, id system.Identity) error {
	var failure error
	for cancelled := (time.Time{}); ; {
		client := known.NewClient(j.getenv)
		s, err := client.Query(ctx, id)
		if err == nil && s.Ended {
			return nil
		}
		if time.Since(cancelled) > cancelAgain {
			cancelled, failure = time.Now(), client.Cancel(ctx, id)
		}
		if !wait.Sleep(ctx, time.Second) {
			return fmt.Errorf("job %s has not left the queue: %w", id.Number, cmp.Or(failure, err, ctx.Err()))
		}
	}
}

// protectedJob implements selftest.ProtectedJob. It includes the jobs that continue it where there is no requeue.
type protectedJob struct {
	plainJob
	ledgers string
}

// inspect returns what lam job would show.
func (j *protectedJob) inspect(ctx context.Context) (*catalog.Survey, *catalog.Job, error) {
	var unread error
	s := catalog.Find(j.getenv, func(err error) { unread = err }, j.ledgers)
	if jobs := s.Inspect(ctx, s.Jobs); len(jobs) > 0 {
		return s, jobs[0], nil
	}
	return nil, nil, cmp.Or(unread, fmt.Errorf("there is no record of job %s", j.number))
}

// Status implements selftest.Job.
func (j *protectedJob) Status(ctx context.Context) (selftest.JobStatus, error) {
	_, found, err := j.inspect(ctx)
	if err != nil {
		return j.plainJob.Status(ctx)
	}
	s := selftest.JobStatus{
		Running: found.State == catalog.Running, Why: found.SlurmState, ExitCode: found.ExitCode,
		Resumed: slices.ContainsFunc(found.History, func(r ledger.Run) bool { return r.From > 0 }),
	}
	id, queued := found.InQueue()
	switch {
	case found.State == catalog.Unknown:
		err = fmt.Errorf("the batch system does not report on job %s", found.Current())
	case !queued:
		s.Ended = !s.Running
	case id.Kind == system.KindGridEngine && !s.Running:
		status, _ := known.NewClient(j.getenv).Query(ctx, id) // then it counts as waiting
		s.Ended, s.Why = status.Error != "", status.Error
	}
	return j.addReason(ctx, id, s), err
}

// order has the running job carry out an order.
func (j *protectedJob) order(ctx context.Context, v ledger.Verb) (control.Checkpointed, error) {
	s, found, err := j.inspect(ctx)
	if err != nil {
		return control.Checkpointed{}, err
	}
	r := s.Order(ctx, found.Job, []*catalog.Job{found}, v)[0]
	if len(r.Checkpoints) == 0 {
		return control.Checkpointed{}, cmp.Or(r.Err, catalog.ErrNotRunning)
	}
	return r.Checkpoints[0], r.Err
}

// Checkpoint implements selftest.ProtectedJob.
func (j *protectedJob) Checkpoint(ctx context.Context) (selftest.Checkpoint, error) {
	done, err := j.order(ctx, ledger.VerbCheckpoint)
	return selftest.Checkpoint{Bytes: done.Stored, Took: cost.FromMS(done.TookMS)}, err
}

// FailNode implements selftest.ProtectedJob.
func (j *protectedJob) FailNode(ctx context.Context) error {
	_, err := j.order(ctx, ledger.VerbFailNode)
	return err
}

// Requeue implements selftest.ProtectedJob.
func (j *protectedJob) Requeue(ctx context.Context) error {
	_, err := j.order(ctx, ledger.VerbRequeue)
	return err
}

// Remove implements selftest.Job. It also removes the job's file journals, which may be outside of its directory.
func (j *protectedJob) Remove(ctx context.Context) error {
	for id, queued := j.identity, true; ; {
		if queued {
			if err := j.cancel(ctx, id); err != nil {
				return err
			}
		}
		_, found, err := j.inspect(ctx)
		if err != nil {
			return nil //nolint:nilerr // a job without a record has stored nothing
		}
		if id, queued = found.InQueue(); !queued && found.State != catalog.Running {
			return found.Remove(ctx, true)
		}
		if !wait.Sleep(ctx, time.Second) {
			return errors.New("job " + found.Current() + " has not ended")
		}
	}
}
