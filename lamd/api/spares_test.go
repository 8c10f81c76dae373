package api

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// TestSpares: everybody sees the pool, and what losses mean for his own jobs.
func TestSpares(t *testing.T) {
	w := newWorld()
	w.change(func(st *scheduler.State, _ *scheduler.Job) {
		for id, role := range map[job.NodeID]scheduler.Role{"n1": scheduler.Compute, "n2": scheduler.Spare} {
			n := st.Nodes[id]
			n.Role, n.Slots = role, 2
			st.Nodes[id] = n
		}
	})
	a := w.api(t, nil)
	a.cfg.Raft = func() map[job.NodeID]string { return map[job.NodeID]string{"n2": "leader", "n1": "nonvoter"} }
	pool := []control.Spare{{Node: "n2", Role: "spare", Slots: 2, Takes: []job.NodeID{}}}
	own := []control.Loss{
		{Node: "n1", Job: 7, Name: "prog", Ranks: []job.Rank{0}, Fate: job.Ends, Why: "lost node n1 with rank 0: the job had no checkpoint yet"},
		{Node: "n2", Job: 7, Name: "prog", Ranks: []job.Rank{}, Fate: job.StandsStill, Why: "too few of the nodes that elect a leader would be left"},
	}
	for uid, losses := range map[uint32][]control.Loss{7777: {}, 1000: own} {
		var got control.Spares
		answer := ask(t, as(uid, a.Handler()), request("GET /v1/spares")).Body.Bytes()
		if err := json.Unmarshal(answer, &got); err != nil {
			t.Fatalf("%v: %s", err, answer)
		}
		if d := cmp.Diff(control.Spares{Spares: pool, Losses: losses}, got); d != "" {
			t.Errorf("uid %d: %s", uid, d)
		}
	}
	protected := func(st *scheduler.State, j *scheduler.Job) {
		j.LastEpoch, j.Epochs = 1, []scheduler.Epoch{{Epoch: 1, Images: []scheduler.PodImage{{Holders: []job.NodeID{"n1", "n2"}}}}}
	}
	w.change(protected)
	f, err := new(outlook).forecast(t.Context(), w.state, []job.NodeID{"n2"})
	if err != nil {
		t.Fatal(err)
	}
	got := f.view(func(*scheduler.Job) bool { return true })
	if len(got.Spares) != 1 || !cmp.Equal(got.Spares[0].Takes, []job.NodeID{"n1"}) || got.Losses[0].Fate != job.GoesOn {
		t.Errorf("%+v", got)
	}
}

// TestForecastIsShared: many pages ask, and each forecast costs the leader seconds.
func TestForecastIsShared(t *testing.T) {
	w := newWorld()
	var o outlook
	ask := func(voters ...job.NodeID) *forecast {
		t.Helper()
		f, err := o.forecast(t.Context(), w.state, voters)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	first := ask("n1")
	if ask("n1") != first {
		t.Error("the same state was examined twice")
	}
	if ask("n1", "n2") == first {
		t.Error("the forecast is that of other voters")
	}
	before := ask("n1")
	w.change(func(*scheduler.State, *scheduler.Job) {})
	if ask("n1") == before {
		t.Error("the forecast is that of an older state")
	}
}

// impatient is the context of somebody who goes away after so many looks at it.
type impatient struct {
	context.Context
	looks int
}

func (i *impatient) Err() error {
	if i.looks--; i.looks < 0 {
		return context.Canceled
	}
	return nil
}

// TestForecastGoesOn: in a very large cluster nobody waits until it is complete.
func TestForecastGoesOn(t *testing.T) {
	w := newWorld()
	var o outlook
	for _, want := range []error{context.Canceled, nil, nil} { // of two nodes, one each time
		f, err := o.forecast(&impatient{t.Context(), 1}, w.state, []job.NodeID{"n1"})
		if !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
		if err == nil && len(f.losses) != 2 {
			t.Errorf("incomplete: %v", f.losses)
		}
	}
}
