package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// A job is restarted right after its end: its pods are waited for, and the
// answer says how much it had printed at the epoch that it goes on from.
func TestRestartRightAfterTheEnd(t *testing.T) {
	w := newWorld()
	a := w.api(t, nil)
	a.cfg.Images, a.cfg.Lead = stores{}, leads(1)
	a.cfg.Apply = func(context.Context, scheduler.Command) error {
		if j := w.state().Jobs[7]; !j.Retired || j.Spec.NoQuorum > 0 {
			t.Error("restarted while its pods were there, or its mpirun")
		}
		return nil
	}
	w.change(func(_ *scheduler.State, j *scheduler.Job) {
		j.State, j.Spec.NoQuorum = job.Failed, time.Minute
		j.Epochs = []scheduler.Epoch{{Epoch: 3}}
	})
	news := []func(*scheduler.State, *scheduler.Job){
		func(_ *scheduler.State, j *scheduler.Job) { j.Retired = true },
		func(_ *scheduler.State, j *scheduler.Job) { j.Spec.NoQuorum = 0 },
	}
	changed := a.cfg.Changed
	a.cfg.Changed = func(after uint64) <-chan struct{} { // each comes when the last one was not enough
		if len(news) > 0 {
			w.change(news[0])
			news = news[1:]
		}
		return changed(after)
	}
	answer := ask(t, as(1000, a.Handler()), httptest.NewRequest(http.MethodPost, "/v1/jobs/7/restart?epoch=0", nil))
	var s control.Submitted
	lamdtest.Parse(t, answer.Body.Bytes(), &s)
	if s.Job != 7 || s.Printed != "0.1:12" {
		t.Errorf("%d, %+v", answer.Code, s)
	}
}

// stores are those of nodes that hold nothing but what was printed at epoch 3.
type stores struct{}

func (stores) Collect(context.Context, job.ID, job.Epoch) (scheduler.Job, error) {
	return scheduler.Job{}, apierror.New(apierror.NoSuch, "no image")
}

func (stores) Save(context.Context, job.ID, job.Epoch, string) (int64, error) { return 0, nil }

func (stores) Take(context.Context, string, *scheduler.Job, string, string) error { return nil }
func (stores) GiveBack(context.Context, string, *scheduler.Job, string) error     { return nil }
func (stores) Release(context.Context, string, *scheduler.Job, bool) error        { return nil }

func (stores) From(context.Context, string, nodeapi.Owner, job.Epoch) (scheduler.Job, string, error) {
	return scheduler.Job{}, "", apierror.New(apierror.NoSuch, "no image")
}

func (stores) Printed(_ context.Context, id job.ID, e scheduler.Epoch) control.Cursor {
	if id != 7 || e.Epoch != 3 {
		return nil
	}
	return control.Cursor{{Rank: 0, FD: 1}: 12}
}

// running are stores with a directory from which job 7 could be restarted. It runs, and must
// not hear of another life: it would end.
type running struct {
	stores
	t *testing.T
}

func (s running) Take(context.Context, string, *scheduler.Job, string, string) error {
	s.t.Error("a job that runs was taken over")
	return nil
}

func (running) From(context.Context, string, nodeapi.Owner, job.Epoch) (scheduler.Job, string, error) {
	return scheduler.Job{ID: 3, Key: "k", Spec: job.Spec{UID: 1000}}, "", nil
}

// A job is not restarted beside itself, whatever it is called by.
func TestRestartOfWhatRuns(t *testing.T) {
	w := newWorld()
	a := w.api(t, nil)
	a.cfg.Images, a.cfg.Lead = running{t: t}, leads(1)
	w.change(func(_ *scheduler.State, j *scheduler.Job) {
		j.Key, j.Shared = "k", &scheduler.Shared{Dir: "/scratch"}
	})
	for _, line := range []string{"POST /v1/jobs/7/restart", "POST /v1/restart"} {
		r := request(line)
		r.Body = io.NopCloser(strings.NewReader(`{"dir": "/scratch"}`))
		if got := ask(t, as(1000, a.Handler()), r); got.Code != http.StatusConflict || !strings.Contains(got.Body.String(), "runs as job 7") {
			t.Errorf("%s: %d %s", line, got.Code, got.Body)
		}
	}
}

// refused is a directory that notes which life was given back.
type refused struct {
	running
	took, back *string
}

func (s refused) Take(_ context.Context, _ string, _ *scheduler.Job, next, _ string) error {
	*s.took = next
	return nil
}

func (s refused) GiveBack(_ context.Context, _ string, _ *scheduler.Job, next string) error {
	*s.back = next
	return nil
}

// A life that the log refused never was, also for other clusters. One that it may have begins.
func TestRefusedRestartGivesBack(t *testing.T) {
	for _, c := range []struct {
		err  error
		back bool
	}{{apierror.New(apierror.NoRoom, "no room"), true}, {errors.New("outcome not known"), false}} {
		a := newWorld().api(t, nil)
		var took, back string
		a.cfg.Images, a.cfg.Lead = refused{running{t: t}, &took, &back}, leads(1)
		a.cfg.Apply = func(context.Context, scheduler.Command) error { return c.err }
		r := request("POST /v1/restart")
		r.Body = io.NopCloser(strings.NewReader(`{"dir": "/scratch"}`))
		if got := ask(t, as(1000, a.Handler()), r); got.Code == http.StatusOK || took == "" || (took == back) != c.back {
			t.Errorf("%v: took %q, gave back %q: %d %s", c.err, took, back, got.Code, got.Body)
		}
	}
}

// A job of a shared directory is its owner's alone, whatever else root may do.
func TestRestartOfAnothersDirectory(t *testing.T) {
	a := newWorld().api(t, nil)
	a.cfg.Images, a.cfg.Lead = running{t: t}, leads(1)
	for _, uid := range []uint32{0, 1001} {
		r := request("POST /v1/restart")
		r.Body = io.NopCloser(strings.NewReader(`{"dir": "/scratch"}`))
		if got := ask(t, as(uid, a.Handler()), r); got.Code != http.StatusForbidden {
			t.Errorf("uid %d: %d %s", uid, got.Code, got.Body)
		}
	}
}
