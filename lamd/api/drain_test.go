package api

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// TestDrainAwaitsMoves: a node is not free before the ranks that leave it run elsewhere.
func TestDrainAwaitsMoves(t *testing.T) {
	w := newWorld()
	w.change(func(_ *scheduler.State, j *scheduler.Job) {
		j.State, j.Pods[0].Node = job.Recovering, "n2"
		j.Recovery = &scheduler.Recovery{Lost: []scheduler.LostPod{{Pod: 0, From: "n1", To: "n2"}}}
	})
	a := w.api(t, nil)
	a.cfg.Changed = func(after uint64) <-chan struct{} {
		w.change(func(_ *scheduler.State, j *scheduler.Job) { j.State, j.Recovery = job.Running, nil })
		return w.after(after)
	}
	got, err := a.empty(t.Context(), []job.NodeID{"n1"})
	want := []control.Leave{{Job: 7, Name: "prog", From: []job.NodeID{"n1"}, To: []job.NodeID{"n2"}}}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("%v %s", err, d)
	}
}

// endsMeanwhile is a conductor whose job ends before it has done what is asked.
type endsMeanwhile struct {
	leads
	w *world
}

func (e endsMeanwhile) Verb(context.Context, conduct.Verb) (conduct.Answer, error) {
	e.w.change(func(_ *scheduler.State, j *scheduler.Job) { j.State = job.Done })
	return conduct.Answer{}, apierror.New(apierror.Refused, "the job is no longer running")
}

// A job that ends during a drain has left the node.
func TestDrainOfAJobThatEnds(t *testing.T) {
	w := newWorld()
	a := w.api(t, nil)
	a.cfg.Lead = endsMeanwhile{w: w}
	got, err := a.empty(t.Context(), []job.NodeID{"n1"})
	want := []control.Leave{{Job: 7, Name: "prog", From: []job.NodeID{"n1"}, Ended: true}}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("%v %s", err, d)
	}
}

// hears is a conductor that notes what is asked of jobs.
type hears struct {
	leads
	kind *conduct.VerbKind
}

func (h hears) Verb(ctx context.Context, v conduct.Verb) (conduct.Answer, error) {
	if *h.kind == "" {
		*h.kind = v.Kind
	}
	return h.leads.Verb(ctx, v)
}

// TestVacateToADirectory asks for a checkpoint that a job which stands still gets, too.
func TestVacateToADirectory(t *testing.T) {
	a := newWorld().api(t, nil)
	for line, want := range map[string]conduct.VerbKind{
		"POST /v1/jobs/7/vacate?to=/tmp": conduct.VerbSave, "POST /v1/jobs/7/checkpoint?to=/tmp": conduct.VerbCheckpoint,
	} {
		var got conduct.VerbKind
		a.cfg.Lead = hears{kind: &got}
		if ask(t, as(1000, a.Handler()), request(line)); got != want {
			t.Errorf("%s: %q", line, got)
		}
	}
}
