package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// vacate ends a job with a checkpoint, which ?to=DIR stores in a shared directory first. A client that has lost
// the answer repeats the request with ?again=1.
func (a *API) vacate(r *http.Request) (any, error) {
	_, j, err := a.find(r)
	if err != nil {
		return nil, err
	}
	dir, again := r.URL.Query().Get("to"), r.URL.Query().Get("again") == "1"
	if dir == "" {
		done, err := a.verb(conduct.Verb{Kind: conduct.VerbVacate})(r)
		if now := a.cfg.State().Jobs[j.ID]; again && now != nil && isVacated(now) {
			err = nil
		}
		if err == nil {
			a.awaitStop(r.Context(), j.ID)
		}
		return done, err
	}
	term, _ := a.cfg.Lead.Term()
	done, err := a.storeAndEnd(r, j, dir)
	if now := a.cfg.State().Jobs[j.ID]; now != nil {
		j = now
	}
	if err != nil && !j.State.Final() && !j.Suspended { // it may stand since its checkpoint
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), time.Minute)
		defer cancel()
		_, _ = a.cfg.Lead.Verb(ctx, conduct.Verb{Job: j.ID, Kind: conduct.VerbResume}) // a new leader continues it, too
	}
	if err != nil {
		if done = vacatedTo(j, dir); done.Epoch == 0 || !again {
			return nil, a.unavailableIfDeposed(term, err)
		}
	}
	if a.awaitRetired(r.Context(), j.ID) == nil {
		_ = a.cfg.Images.Release(r.Context(), dir, j, true) // on failure the directory is updated some seconds later
	}
	return done, nil
}

func (a *API) storeAndEnd(r *http.Request, j *scheduler.Job, dir string) (control.Checkpointed, error) {
	if j.State.Final() {
		return control.Checkpointed{}, apierror.New(apierror.Refused, "job %v is not running", j.Label())
	}
	done, err := a.saved(r, dir, conduct.VerbSave)
	if err != nil {
		return done, err
	}
	return done, a.cfg.Apply(r.Context(), scheduler.Command{End: &scheduler.End{
		Job: j.ID, Code: job.ExitCheckpoint, Keep: true, Reason: vacateReason(dir, done.Epoch),
	}})
}

func vacateReason(dir string, e job.Epoch) string {
	return fmt.Sprintf("vacated; `lam restart %s` goes on from epoch %d", dir, e)
}

func isVacated(j *scheduler.Job) bool {
	return j.State.Final() && !j.Own && j.ExitCode != nil && *j.ExitCode == job.ExitCheckpoint
}

// vacatedTo returns the checkpoint with which storeAndEnd has ended a job; epoch 0 if it has not.
func vacatedTo(j *scheduler.Job, dir string) (done control.Checkpointed) {
	if !isVacated(j) || j.Shared == nil || j.Shared.Dir != dir || len(j.Epochs) == 0 {
		return done
	}
	for _, e := range j.Shared.Epochs {
		if e == j.Epochs[len(j.Epochs)-1].Epoch { // an older one may be from before the request
			done = control.Checkpointed{Epoch: e, Dir: dir}
		}
	}
	if e := j.Find(done.Epoch); e != nil {
		done.Bytes, done.StallMS, done.Stored = e.Bytes, e.StallMS, e.NewBytes()
	}
	return done
}

// applyRepeatable applies a command that is harmless if it comes twice, so that its client may ask the next leader.
func (a *API) applyRepeatable(ctx context.Context, c scheduler.Command) error {
	term, _ := a.cfg.Lead.Term()
	if err := a.cfg.Apply(ctx, c); err != nil {
		return a.unavailableIfDeposed(term, err)
	}
	return nil
}

// unavailableIfDeposed makes err repeatable if this node has lost the leadership of term, or is handing it over.
func (a *API) unavailableIfDeposed(term uint64, err error) error {
	var notLeader *scheduler.ErrNotLeader
	if now, _ := a.cfg.Lead.Term(); now != term || errors.As(err, &notLeader) || errors.Is(err, scheduler.ErrUnknownOutcome) {
		return apierror.New(apierror.Unavailable, "%w", err)
	}
	return err
}
