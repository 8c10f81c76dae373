package api

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// saved takes a checkpoint, and has it stored in the shared directory dir as well. For an
// ended job that can be restarted, it stores the newest checkpoint that the nodes have.
//
// Expected errors: *apierror.Error; the job runs on.
func (a *API) saved(r *http.Request, dir string, how conduct.VerbKind) (control.Checkpointed, error) {
	var done control.Checkpointed
	if !filepath.IsAbs(dir) || filepath.Clean(dir) != dir {
		return done, apierror.New(apierror.Malformed, "directory %q: give its whole path, without . and ..", dir)
	}
	_, j, err := a.find(r)
	if err != nil {
		return done, err
	}
	if e := j.Whole(); j.State.Final() && j.KeepImages && e != nil {
		done.Epoch = e.Epoch
		for i := range e.Images {
			done.Bytes += e.Images[i].Written.Size()
		}
	} else {
		ans, err := a.ask(r, conduct.Verb{Kind: how})
		if err != nil {
			return done, err
		}
		done = control.Checkpointed{Epoch: ans.Epoch, Bytes: ans.Bytes, StallMS: ans.StallMS}
	}
	done.Dir = dir
	save := a.cfg.Images.Save
	if s, ok := a.cfg.Images.(lastSaver); ok && (how == conduct.VerbSave || j.State.Final()) {
		save = s.SaveLast
	}
	if done.Stored, err = save(r.Context(), j.ID, done.Epoch, dir); err != nil {
		return done, apierror.New(orInternal(apierror.CodeOf(err)), "epoch %d is on the nodes, and not in %s: %w", done.Epoch, dir, err)
	}
	return done, nil
}

// lastSaver is Images that treat the checkpoint of a job that does not run on differently.
type lastSaver interface {
	SaveLast(ctx context.Context, id job.ID, epoch job.Epoch, dir string) (int64, error)
}

func orInternal(c apierror.Code) apierror.Code {
	if c == "" || c.Repeatable() { // a checkpoint was taken
		return apierror.Impossible
	}
	return c
}

// restartFrom starts the job whose checkpoints are in a shared directory. The job gets a
// new number, because its old number may belong to another job in this cluster.
func (a *API) restartFrom(r *http.Request) (any, error) {
	var from control.Shared
	if err := nodeapi.ReadJSON(r, &from); err != nil {
		return nil, err
	}
	c, ok := control.CallerOf(r.Context())
	if !ok {
		return nil, apierror.New(apierror.Forbidden, "caller not known")
	}
	j, printed, err := a.cfg.Images.From(r.Context(), from.Dir, nodeapi.Owner{UID: c.UID, GID: c.GID, Groups: c.Groups}, from.Epoch)
	if err != nil {
		return nil, err
	}
	if c.UID != j.Spec.UID { // root reads there with its own rights
		return nil, apierror.New(apierror.Forbidden, "the job in %s belongs to another user", from.Dir)
	}
	j.Spec.GID, j.Spec.Groups, j.Spec.BatchJob = c.GID, c.Groups, from.BatchJob
	former, err := a.awaitTwins(r.Context(), j.Key)
	if err != nil {
		return nil, err
	}
	unread := a.unread(r.Context(), &j, from.Dir, printed)
	j.Life = "" // the images are in the directory, whichever life wrote them
	cmd := scheduler.Restart{Job: j, Epoch: from.Epoch, NoSpare: from.NoSpare, OnConflict: from.OnConflict, OldPrograms: filepath.SplitList(from.OldPrograms)}
	cmd.FilesExempt = strings.FieldsFunc(from.FilesExempt, func(r rune) bool { return r == 0 })
	if cmd.Job.ID = 0; j.Born == 0 {
		cmd.Job.Born = j.ID
	}
	normal, err := a.begin(r.Context(), cmd, &j, from.Dir, former)
	if err != nil {
		return nil, err
	}
	st := a.cfg.State()
	for _, id := range st.JobIDs() {
		if o := st.Jobs[id]; o.Key == j.Key && !o.State.Final() {
			return control.Submitted{Job: id, Printed: printed, Unread: unread, Normal: normal}, nil
		}
	}
	return nil, fmt.Errorf("restart: the log took the job of %s but does not know it", from.Dir)
}

// awaitTwins waits until the pods of former lives of a job here are gone, and returns the
// newest of these lives.
//
// Expected errors: apierror.Busy for a job that runs or is finished; those of awaitRetired.
func (a *API) awaitTwins(ctx context.Context, key string) (former string, err error) {
	st := a.cfg.State()
	for _, id := range st.JobIDs() {
		if st.Jobs[id].Key != key || key == "" {
			continue
		}
		if !st.Jobs[id].State.Final() {
			return "", apierror.New(apierror.Busy, "this job runs as job %v: end it before restarting it", id)
		}
		if st.Jobs[id].Finished() {
			return "", apierror.New(apierror.Busy, "this job has ended by itself as job %v: its files are final", id)
		}
		if err := a.awaitRetired(ctx, id); err != nil {
			return "", err
		}
		former = st.Jobs[id].Life
	}
	return former, nil
}

// release records in the shared directories of the caller's jobs that the jobs have ended
// here, or are about to.
func (a *API) release(r *http.Request) (any, error) {
	var errs []error
	for _, j := range a.cfg.State().Jobs {
		if j.Shared != nil && !j.Shared.Over && mine(r, j) {
			errs = append(errs, a.cfg.Images.Release(r.Context(), j.Shared.Dir, j, j.Retired))
		}
	}
	return struct{}{}, errors.Join(errs...)
}

// ownerOf returns the job's owner, with the owner's current groups if the owner is the caller.
func ownerOf(ctx context.Context, j *scheduler.Job) control.Caller {
	if c, ok := control.CallerOf(ctx); ok && c.UID == j.Spec.UID {
		return c
	}
	return control.Caller{UID: j.Spec.UID, GID: j.Spec.GID, Groups: j.Spec.Groups}
}

// begin starts a new life of job j, which runs neither in this cluster nor in another cluster that
// sees dir ("" for none). former is the job's newest life here; j.Life is the life of the images,
// "" for the images in dir. If dir was removed, no other cluster has the job. normal is the reason
// why an urgent job becomes a normal one: its owner may have written anything to the images, or may
// since have lost the right to run urgent jobs.
func (a *API) begin(ctx context.Context, cmd scheduler.Restart, j *scheduler.Job, dir, former string) (normal string, err error) {
	if j.Spec.Class == job.ClassUrgent {
		if no := a.mayDisplace(ctx, ownerOf(ctx, j)); no != nil {
			cmd.Class, normal = job.ClassNormal, no.Error()
		}
	}
	if cmd.Job.Life = rand.Text(); dir != "" {
		err = a.cfg.Images.Take(ctx, dir, j, cmd.Job.Life, former)
	}
	if err == nil || apierror.CodeOf(err) == apierror.NoSuch {
		err = a.checkFiles(ctx, &cmd, j)
	}
	if err == nil {
		err = a.cfg.Apply(ctx, scheduler.Command{Restart: &cmd})
	}
	if dir != "" && apierror.CodeOf(err) != "" { // else the log may have it
		_ = a.cfg.Images.GiveBack(ctx, dir, j, cmd.Job.Life) // else the next restart has to wait
	}
	return normal, err
}
