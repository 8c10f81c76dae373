package api

import (
	"context"
	"net/http"
	"os"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
)

func TestStoredJobs(t *testing.T) {
	w := newWorld()
	w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Key = "resumed" })
	a := w.api(t, nil)
	a.cfg.Earlier = func(context.Context, *scheduler.State) []scheduler.Job {
		return []scheduler.Job{
			{ID: 1, Key: "resumed", Spec: job.Spec{UID: 1000}},
			{ID: 2, Key: "another user's", Spec: job.Spec{UID: 1001}},
			{ID: 3, Key: "stopped", Spec: job.Spec{UID: 1000}, State: job.Running},
		}
	}
	var got []control.Job
	lamdtest.Parse(t, ask(t, as(1000, a.Handler()), request("GET /v1/stored")).Body.Bytes(), &got)
	if len(got) != 1 || got[0].Job != 3 || got[0].State != job.Failed || *got[0].ExitCode != job.ExitCheckpoint {
		t.Errorf("got %+v, want job 3 as a stopped one", got)
	}
}

func TestSweepWaitsForPods(t *testing.T) {
	w := newWorld()
	w.end()
	a, dropped := w.api(t, nil), false
	a.cfg.Changed = func(index uint64) <-chan struct{} {
		w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Retired = true })
		return w.after(index)
	}
	a.cfg.DropEnded = func(_ context.Context, st *scheduler.State) error {
		dropped = st.Jobs[7].Retired
		return nil
	}
	self := uint32(os.Geteuid())
	if r := ask(t, as(self+1, a.Handler()), request("POST /v1/sweep")); r.Code != http.StatusForbidden || dropped {
		t.Errorf("another user: status %d, dropped: %v", r.Code, dropped)
	}
	if r := ask(t, as(self, a.Handler()), request("POST /v1/sweep")); r.Code != http.StatusOK || !dropped {
		t.Errorf("status %d, dropped after the pods: %v", r.Code, dropped)
	}
}
