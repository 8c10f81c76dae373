package api

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/keylock"
	"github.com/lampause/lampause/scheduler"
)

// spares reports what the loss of each node would mean. It shows the whole pool, but only
// the caller's jobs.
func (a *API) spares(r *http.Request) (any, error) {
	var voters []job.NodeID
	for n, part := range a.cfg.Raft() {
		if part != "nonvoter" {
			voters = append(voters, n)
		}
	}
	if len(voters) == 0 {
		return nil, apierror.New(apierror.Unavailable, "which nodes elect the leader is not known yet")
	}
	slices.Sort(voters)
	f, err := a.outlook.forecast(r.Context(), a.cfg.State, voters)
	if err != nil {
		return nil, err
	}
	return f.view(func(j *scheduler.Job) bool { return mine(r, j) }), nil
}

// outlook caches the newest forecast. Computing one takes seconds in a large cluster, so
// all callers that ask about the same state share it, and resume where a cancelled caller
// stopped. The zero value is ready. It is safe for concurrent use.
type outlook struct {
	turn   keylock.Locks[struct{}] // guards below
	newest *forecast
}

// forecast is what the loss of each node would mean in one state. It does not change any more
// once it is complete.
type forecast struct {
	state  *scheduler.State
	voters []job.NodeID // ascending
	losses map[job.NodeID][]scheduler.Loss
}

// forecast returns the forecast for the current state.
//
// Expected errors: the context's.
func (o *outlook) forecast(ctx context.Context, state func() *scheduler.State, voters []job.NodeID) (*forecast, error) {
	unlock, err := o.turn.Lock(ctx, struct{}{})
	if err != nil {
		return nil, fmt.Errorf("spares: %w", err)
	}
	defer unlock()
	st := state()
	if f := o.newest; f == nil || f.state.Index != st.Index || !slices.Equal(f.voters, voters) {
		o.newest = &forecast{state: st, voters: voters, losses: map[job.NodeID][]scheduler.Loss{}}
	}
	return o.newest, o.newest.complete(ctx)
}

// complete simulates the loss of each living node that was not tried yet.
//
// Expected errors: the context's.
func (f *forecast) complete(ctx context.Context) error {
	for _, n := range f.state.AliveNodes() {
		if _, done := f.losses[n.ID]; done {
			continue
		}
		if ctx.Err() != nil {
			return fmt.Errorf("spares: %w", ctx.Err())
		}
		losses, err := f.state.IfLost(n.ID, f.voters)
		if err != nil {
			return err
		}
		f.losses[n.ID] = losses
	}
	return nil
}

// view renders `lam spares` for a caller who may see only some jobs.
func (f *forecast) view(known func(*scheduler.Job) bool) control.Spares {
	out := control.Spares{Spares: []control.Spare{}, Losses: []control.Loss{}}
	takes := map[job.NodeID][]job.NodeID{}
	for _, n := range f.state.AliveNodes() {
		for _, l := range f.losses[n.ID] {
			for _, to := range l.To {
				if !slices.Contains(takes[to], n.ID) {
					takes[to] = append(takes[to], n.ID)
				}
			}
			if j := f.state.Jobs[l.Job]; known(j) {
				out.Losses = append(out.Losses, control.Loss{
					Node: n.ID, Job: l.Job, Name: j.Spec.Name, Ranks: append([]job.Rank{}, l.Ranks...), Fate: l.Fate, To: l.To, Why: l.Why,
				})
			}
		}
	}
	for _, n := range f.state.OpenNodes() {
		if n.Role == scheduler.Spare || takes[n.ID] != nil {
			out.Spares = append(out.Spares, control.Spare{Node: n.ID, Role: string(n.Role), Slots: n.Slots, Takes: append([]job.NodeID{}, takes[n.ID]...)})
		}
	}
	return out
}
