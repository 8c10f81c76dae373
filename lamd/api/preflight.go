package api

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// preflight asks every pod of a job what would prevent a checkpoint. It changes no state, so the
// conductor takes no part: a pod answers between the conductor's ops, and gives way to them.
func (a *API) preflight(r *http.Request) (any, error) {
	_, j, err := a.find(r)
	if err != nil {
		return nil, err
	}
	term, leads := a.cfg.Lead.Term()
	switch {
	case !leads:
		return nil, nodeapi.ErrNotLeading
	case j.State.Final():
		return nil, apierror.New(apierror.Refused, "job %v is not running", j.Label())
	case j.State != job.Running:
		return nil, apierror.New(apierror.NotNow, "job %v is %s", j.Label(), j.State)
	}
	h := podapi.Header{Term: term, Job: j.ID, Incarnation: j.Incarnation}
	found, errs := make([][]string, len(j.Pods)), make([]error, len(j.Pods))
	retryUntil := time.Now().Add(podapi.PreflightMax)
	nodeapi.AtMost(askAtOnce, len(j.Pods), func(i int) {
		for {
			found[i], errs[i] = a.obstacles(r.Context(), &j.Pods[i], h)
			if apierror.CodeOf(errs[i]) != apierror.NotNow || time.Now().After(retryUntil) {
				return
			}
			wait.Sleep(r.Context(), nodeapi.RetryPause)
		}
	})
	return control.Preflight{Obstacles: slices.Concat(found...)}, cmp.Or(errs...)
}

// obstacles asks one pod once. The pod gives up when it makes no progress; our limit is for one that is silent.
func (a *API) obstacles(ctx context.Context, p *scheduler.Pod, h podapi.Header) ([]string, error) {
	node, pod := p.Node, p.Index
	ctx, cancel := context.WithTimeout(ctx, podapi.PreflightMax+nodeapi.ShortMax+time.Duration(len(p.Ranks))*time.Second)
	defer cancel()
	var found []string
	err := a.cfg.Peers.Call(ctx, node, http.MethodPost, nodeapi.PodPath(job.PodID{Job: h.Job, Pod: pod}, podapi.PathPreflight), h, &found)
	if code := apierror.CodeOf(err); err != nil && (code == "" || code == apierror.NoSuch || code == apierror.Stale) {
		return nil, apierror.New(apierror.Unavailable, "preflight on node %s: %w", node, err) // a recovery is likely
	}
	return found, err
}
