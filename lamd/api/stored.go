package api

import (
	"context"
	"net/http"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// storedJobs lists the caller's jobs that earlier clusters left on the nodes, as stopped ones.
func (a *API) storedJobs(r *http.Request) (any, error) {
	out := []control.Job{}
	if a.cfg.Earlier == nil {
		return out, nil
	}
	st := a.cfg.State()
	resumed := map[string]bool{} // a restart from a directory keeps the key, but not the number
	for _, j := range st.Jobs {
		resumed[j.Key] = j.Key != ""
	}
	for _, j := range a.cfg.Earlier(r.Context(), st) {
		if mine(r, &j) && !resumed[j.Key] {
			j.State, j.ExitCode = job.Failed, new(job.ExitCheckpoint)
			out = append(out, jobView(st, &j))
		}
	}
	return out, nil
}

// sweep deletes the images of ended jobs now. That otherwise happens in the background, which a halt
// would cut short; the next cluster would then take these jobs for stopped ones.
func (a *API) sweep(r *http.Request) (any, error) {
	if c, ok := control.CallerOf(r.Context()); !ok || !c.RunsDaemons() {
		return nil, apierror.New(apierror.Forbidden, "only the user who runs the cluster may sweep its images")
	}
	if a.cfg.DropEnded == nil {
		return struct{}{}, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), tidyMax)
	defer cancel()
	for st := a.cfg.State(); retiring(st) && ctx.Err() == nil; st = a.cfg.State() {
		wait.For(ctx, a.cfg.Changed(st.Index))
	}
	return struct{}{}, a.cfg.DropEnded(r.Context(), a.cfg.State())
}

// retiring reports whether a job has ended for good, but still has pods.
func retiring(st *scheduler.State) bool {
	for _, j := range st.Jobs {
		if j.State.Final() && !j.KeepImages && !j.Retired {
			return true
		}
	}
	return false
}
