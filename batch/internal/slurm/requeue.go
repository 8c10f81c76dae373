package slurm

import (
	"context"
	"errors"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// Requeue is Run for a protected batch script: it stores the script and requeues the job at once, because
// Slurm takes a job's exit status only from its batch host.
//
// Expected errors: as Run.
func (h *Heir) Requeue(ctx context.Context, leaving bool) error {
	ctx = context.WithoutCancel(ctx)
	signal.Ignore(unix.SIGTERM) // it would only ask for the same
	if !leaving {
		if err := h.alone(ctx); err != nil {
			return err
		}
		h.Note("%s, the job's batch host, has died: requeueing the job", h.Script)
	}
	if jobs, err := h.Client.Jobs(ctx); err == nil && len(jobs) > 0 && h.alone(ctx) == nil {
		h.store(ctx, jobs[0].Job)
	}
	_ = h.Client.Release(ctx) // else the next run has to wait longer
	if _, err := h.Client.Halt(ctx, control.Halt{}); err != nil {
		h.Note("%v", err) // Slurm ends the nodes
	}
	return h.requeue(ctx)
}

// recoveryMax bounds the wait for a recovery that only serves to store a newer checkpoint.
const recoveryMax = 10 * time.Minute

// store stops the script, and stores its newest checkpoint or its end.
func (h *Heir) store(ctx context.Context, id job.ID) {
	waiting, cancel := wait.WithTimeout(ctx, recoveryMax)
	defer cancel()
	is, err := h.Client.Job(waiting, id)
	for err == nil && is.State == job.Recovering && wait.Sleep(waiting, 100*time.Millisecond) {
		is, err = h.Client.Job(waiting, id)
	}
	if err == nil && !is.State.Final() {
		err = carry.Adopt(ctx, h.Dir, func(ctx context.Context, images *image.JobDir, printed string) (carry.Saved, error) {
			return nodes.StoredSince(ctx, h.Client.VacateTo, id, images, printed)
		})
		if err == nil {
			return
		}
		h.Note("no last checkpoint: %v", err)
	}
	_ = h.Client.Do(ctx, id, control.Suspend) // so that it does not end unnoticed; fails if it has ended
	if is, err = h.Client.Job(ctx, id); err != nil || !is.State.Final() {
		return
	}
	if is.Own && is.ExitCode != nil {
		h.endAlone(ctx, *is.ExitCode)
	} else {
		h.adopt(ctx)
	}
}

// NoMajority requeues the job if Slurm has lost its batch host. It is for a cluster that has too few nodes left
// to agree on that.
//
// Expected errors: the batch host is not known to be lost.
func (h *Heir) NoMajority(ctx context.Context) error {
	if living, _ := (allocated{Slurm: h.system()}).Hosts(ctx); len(living) == 0 || slices.ContainsFunc(living, func(one system.Host) bool { return one.Name == string(h.Script) }) {
		return errors.New("the batch host is still in the job")
	}
	return h.requeue(context.WithoutCancel(ctx))
}

// requeue has the job run again, even if nothing is stored yet. If that fails, it cancels the job, which
// would otherwise idle until its time limit.
func (h *Heir) requeue(ctx context.Context) error {
	again, err := ledger.Rescue(ctx, h.system(), filepath.Dir(filepath.Dir(h.Dir)), true)
	if err == nil && !again {
		err = h.system().Requeue(ctx, false)
	}
	if err == nil {
		return nil
	}
	h.Note("the job is not requeued: %v", err)
	return h.system().Cancel(ctx)
}
