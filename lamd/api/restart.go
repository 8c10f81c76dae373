package api

import (
	"cmp"
	"context"
	"net/http"
	"path/filepath"
	"strconv"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// restart brings an ended job back from its images. If the job is unknown to the cluster,
// it asks all nodes what their stores hold of it.
func (a *API) restart(r *http.Request) (any, error) {
	id, err := job.ParseID(r.PathValue("job"))
	if err != nil {
		return nil, apierror.New(apierror.Malformed, "%w", err)
	}
	epoch, err := strconv.ParseUint("0"+r.URL.Query().Get("epoch"), 10, 64)
	if err != nil {
		return nil, apierror.New(apierror.Malformed, "epoch: not a number")
	}
	if err := a.awaitRetired(r.Context(), id); err != nil {
		return nil, err
	}
	j, former := a.cfg.State().Jobs[id], ""
	cmd := scheduler.Restart{Job: scheduler.Job{ID: id}, Epoch: job.Epoch(epoch), NoSpare: r.URL.Query().Get("no_spare")}
	cmd.OnConflict, cmd.OldPrograms = job.OnConflict(r.URL.Query().Get("on_conflict")), filepath.SplitList(r.URL.Query().Get("old_programs"))
	if j != nil {
		former, err = a.known(r, j, &cmd)
	} else {
		j, err = a.found(r, &cmd) // its cluster may go on without the nodes that are here
	}
	if err != nil {
		return nil, err
	}
	dir := ""
	if j.Shared != nil {
		dir = j.Shared.Dir
	}
	normal, err := a.begin(r.Context(), cmd, j, dir, former)
	if err != nil {
		return nil, err
	}
	done := control.Submitted{Job: id, Normal: normal}
	if j := a.cfg.State().Jobs[id]; j != nil && j.Newest() != nil {
		done.Printed = a.cfg.Images.Printed(r.Context(), id, *j.Newest()).String()
		done.Unread = a.unread(r.Context(), j, "", done.Printed)
	}
	return done, nil
}

// unread returns control.Submitted.Unread for the restart of j.
func (a *API) unread(ctx context.Context, j *scheduler.Job, dir, printed string) string {
	n, err := control.ParseCursor(printed)
	if err != nil || len(n) == 0 || a.cfg.Acked == nil { // the client reports the error
		return ""
	}
	for s, offset := range a.cfg.Acked(ctx, j, dir) {
		n[s] -= offset
	}
	return n.String()
}

// known prepares the restart of a job that the log knows, and returns its newest life.
func (a *API) known(r *http.Request, j *scheduler.Job, cmd *scheduler.Restart) (former string, err error) {
	if _, _, err := a.find(r); err != nil {
		return "", err
	}
	cmd.Job.Spec.UID = j.Spec.UID
	if j.State.Final() && j.Whole() == nil {
		// Nodes that were lost may be back with their disks.
		if found, err := a.cfg.Images.Collect(r.Context(), j.ID, cmd.Epoch); err == nil {
			cmd.Job.Epochs = found.Epochs
		}
	}
	return a.awaitTwins(r.Context(), j.Key)
}

// found prepares the restart of a job that only the images on the nodes know.
func (a *API) found(r *http.Request, cmd *scheduler.Restart) (*scheduler.Job, error) {
	j, err := a.cfg.Images.Collect(r.Context(), cmd.Job.ID, cmd.Epoch)
	if err != nil {
		return nil, err
	}
	c, ok := control.CallerOf(r.Context())
	if !ok || !c.May(j.Spec.UID) {
		return nil, apierror.New(apierror.Forbidden, "job %d belongs to another user", cmd.Job.ID)
	}
	if c.UID == j.Spec.UID {
		j.Spec.GID, j.Spec.Groups = c.GID, c.Groups
	}
	cmd.Job = j
	return &j, nil
}

// checkFiles refuses the restart of j, which runs nowhere, if somebody else has changed its files and the
// user has not said what to do about that. The pods check again, also what this node cannot see.
func (a *API) checkFiles(ctx context.Context, cmd *scheduler.Restart, j *scheduler.Job) error {
	switch cmd.OnConflict = cmp.Or(cmd.OnConflict, job.ConflictRefuse); cmd.OnConflict {
	case job.ConflictKeep, job.ConflictSetAside:
		return nil
	case job.ConflictRefuse:
	default:
		return apierror.New(apierror.Malformed, "on_conflict %q: not one of refuse, keep, set-aside", cmd.OnConflict)
	}
	newest := cmp.Or(j.Whole(), cmd.Job.Newest(), j.Newest())
	if newest == nil || a.cfg.Conflicts == nil {
		return nil
	}
	found, err := a.cfg.Conflicts(ctx, &j.Spec, cmp.Or(cmd.Epoch, newest.Epoch))
	if err != nil {
		a.cfg.Log.Warn().Err(err).Msg("files not checked ahead of a restart")
	}
	if len(found) == 0 {
		return nil
	}
	return apierror.New(apierror.Refused, "%w", &job.ConflictError{Conflicts: found}).WithExit(job.ExitConflict)
}

// awaitStop gives the pods of a job that has just ended time to record the state of its files: what the user
// changes before that would pass for the job's work.
func (a *API) awaitStop(ctx context.Context, id job.ID) {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.KillMax)
	defer cancel()
	for ctx.Err() == nil {
		st := a.cfg.State()
		if j := st.Jobs[id]; j == nil || !j.Spec.Undoes() || !j.State.Final() || j.Retired {
			return
		}
		wait.For(ctx, a.cfg.Changed(st.Index))
	}
}

// awaitRetired waits until the pods of a job that has just ended are gone: they outlive its
// mpirun for a moment. A job must stay ended while its mpirun may still be waiting for it.
func (a *API) awaitRetired(ctx context.Context, id job.ID) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.KillMax)
	defer cancel()
	for {
		st := a.cfg.State()
		j := st.Jobs[id]
		if j == nil || !j.State.Final() || j.Retired && !a.cfg.Lead.Awaited(j) {
			return nil
		}
		if !wait.For(ctx, a.cfg.Changed(st.Index)) {
			if j.Retired {
				return apierror.New(apierror.Busy, "the mpirun of job %d is out of contact, and may still wait for it: try again in %v", id, j.Spec.NoQuorum).WithExit(job.ExitUsage)
			}
			return apierror.New(apierror.Unavailable, "job %d has ended, and its ranks are still being taken down: try again later", id)
		}
	}
}
