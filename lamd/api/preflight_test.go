package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

func TestPreflight(t *testing.T) {
	finds := func(obstacles ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(w, obstacles) }
	}
	fails := func(code apierror.Code) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { apierror.Write(w, apierror.New(code, "no")) }
	}
	busyOnce := &script{steps: []http.HandlerFunc{fails(apierror.NotNow), finds("b")}}
	for name, c := range map[string]struct {
		state  job.State
		n1, n2 http.Handler
		status int
		want   string
	}{
		"no obstacles": {job.Running, finds(), finds(), http.StatusOK, `{"obstacles":null}`},
		"of all pods":  {job.Running, finds("a", "b"), finds("c"), http.StatusOK, `{"obstacles":["a","b","c"]}`},
		"busy pod":     {job.Running, finds("a"), busyOnce, http.StatusOK, `{"obstacles":["a","b"]}`},
		"failing pod":  {job.Running, finds(), fails(apierror.Refused), http.StatusConflict, `"code":"refused"`},
		"lost pod":     {job.Running, finds(), fails(apierror.NoSuch), http.StatusServiceUnavailable, "node n2"},
		"recovering":   {job.Recovering, finds(), finds(), http.StatusConflict, `"code":"not-now"`},
		"ended":        {job.Done, finds(), finds(), http.StatusConflict, "job 7 is not running"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld()
			w.change(func(_ *scheduler.State, j *scheduler.Job) {
				j.State, j.Pods = c.state, append(j.Pods, scheduler.Pod{Index: 1, Node: "n2"})
			})
			a := w.api(t, lamdtest.Nodes{"n1": c.n1, "n2": c.n2})
			a.cfg.Lead = leads(1)
			if status, got := answerToOwner(a, "POST /v1/jobs/7/preflight"); status != c.status || !strings.Contains(got, c.want) {
				t.Errorf("%d %s, want %d %s", status, got, c.status, c.want)
			}
		})
	}
}
