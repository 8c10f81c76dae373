package api

import (
	"context"
	"net/http"
	"os"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// faultyVacate is conductor, images and log of a vacate in which one step fails once.
type faultyVacate struct {
	leads
	Images
	w      *world
	step   string
	err    error // nil cuts the connection, as Proxy does
	failed atomic.Bool
	stands atomic.Bool
	epochs atomic.Uint32
}

func (f *faultyVacate) at(step string) error {
	if step != f.step || f.failed.Swap(true) {
		return nil
	}
	if f.err == nil {
		panic(http.ErrAbortHandler)
	}
	return f.err
}

func (f *faultyVacate) Verb(_ context.Context, v conduct.Verb) (conduct.Answer, error) {
	if f.stands.Store(v.Kind == conduct.VerbSave); v.Kind == conduct.VerbResume {
		return conduct.Answer{}, nil
	}
	return conduct.Answer{Epoch: job.Epoch(f.epochs.Add(1))}, f.at("checkpoint")
}

func (f *faultyVacate) Save(_ context.Context, _ job.ID, e job.Epoch, dir string) (int64, error) {
	f.w.change(func(_ *scheduler.State, j *scheduler.Job) {
		j.Epochs = []scheduler.Epoch{{Epoch: e}}
		j.Shared = &scheduler.Shared{Dir: dir, Epochs: []job.Epoch{e}}
	})
	return 0, f.at("save")
}

func (f *faultyVacate) apply(_ context.Context, c scheduler.Command) error {
	if err := f.at("before the end"); err != nil {
		return err
	}
	f.w.change(func(_ *scheduler.State, j *scheduler.Job) {
		j.State, j.ExitCode, j.Retired = job.Failed, &c.End.Code, true
	})
	return f.at("after the end")
}

func (f *faultyVacate) Release(context.Context, string, *scheduler.Job, bool) error {
	return f.at("release")
}

func TestVacateSurvivesAChangeOfLeader(t *testing.T) {
	for _, c := range []struct {
		step string
		err  error
		want job.Epoch // 0: it fails, and the job runs on
	}{
		{"checkpoint", nodeapi.ErrNotLeading, 2},
		{"save", &scheduler.ErrNotLeader{}, 2},
		{"before the end", &scheduler.ErrNotLeader{}, 2},
		{"after the end", scheduler.ErrUnknownOutcome, 1},
		{"release", nil, 1},
		{"save", apierror.New(apierror.NoSpace, "full"), 0},
	} {
		t.Run(c.step, func(t *testing.T) {
			w, dir := newWorld(), t.TempDir()
			w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Spec.UID = uint32(os.Getuid()) })
			f := &faultyVacate{leads: 1, w: w, step: c.step, err: c.err}
			a := w.api(t, nil)
			a.cfg.Lead, a.cfg.Images, a.cfg.Apply = f, f, f.apply
			client := serve(t, a).client
			if _, err := client.Jobs(t.Context()); err != nil { // waits for the socket
				t.Fatal(err)
			}
			done, err := client.VacateTo(t.Context(), 7, dir)
			ended := w.state().Jobs[7].State.Final()
			if done.Epoch != c.want || ended != (err == nil) || !f.failed.Load() || f.stands.Load() != ended {
				t.Fatalf("epoch %d, want %d; ended: %v; stands: %v; %v", done.Epoch, c.want, ended, f.stands.Load(), err)
			}
			if _, err := client.VacateTo(t.Context(), 7, dir); ended != (err != nil) {
				t.Errorf("a new request; ended: %v; %v", ended, err)
			}
		})
	}
}

// losesAnswer is a conductor that ends the job with code, and whose answer to that is lost.
type losesAnswer struct {
	leads
	w    *world
	code int
}

func (l losesAnswer) Verb(context.Context, conduct.Verb) (conduct.Answer, error) {
	if l.w.state().Jobs[7].State.Final() {
		return conduct.Answer{}, apierror.New(apierror.Refused, "job 7 is not running")
	}
	l.w.change(func(_ *scheduler.State, j *scheduler.Job) {
		j.State, j.ExitCode, j.Retired = job.Failed, &l.code, true
	})
	panic(http.ErrAbortHandler)
}

func TestVacateSurvivesALostAnswer(t *testing.T) {
	for code, vacated := range map[int]bool{job.ExitCheckpoint: true, 130: false} {
		w := newWorld()
		w.change(func(_ *scheduler.State, j *scheduler.Job) { j.Spec.UID = uint32(os.Getuid()) })
		a := w.api(t, nil)
		a.cfg.Lead = losesAnswer{leads: 1, w: w, code: code}
		client := serve(t, a).client
		if _, err := client.Jobs(t.Context()); err != nil { // waits for the socket
			t.Fatal(err)
		}
		if err := client.Do(t.Context(), 7, control.Vacate); (err == nil) != vacated {
			t.Errorf("the job ended with %d: %v", code, err)
		}
		if err := client.Do(t.Context(), 7, control.Vacate); err == nil {
			t.Errorf("a new request for a job that ended with %d succeeds", code)
		}
	}
}

func TestDrainSurvivesAChangeOfLeader(t *testing.T) {
	a := newWorld().api(t, nil)
	f := &faultyVacate{leads: 1, step: "apply", err: &scheduler.ErrNotLeader{}}
	a.cfg.Lead, a.cfg.Apply = f, func(context.Context, scheduler.Command) error { return f.at("apply") }
	if _, err := serve(t, a).client.Drain(t.Context(), control.Drain{Nodes: []job.NodeID{"n1"}, Off: true}); err != nil || !f.failed.Load() {
		t.Error(err)
	}
}
