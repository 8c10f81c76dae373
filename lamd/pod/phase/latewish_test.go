package phase

import (
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
)

// A suspend that was under way for long must not hold ranks that were told to
// go on meanwhile, and the other way round.
func TestLateWishIsRefused(t *testing.T) {
	ask := func(op podapi.Op, attempt uint64) podapi.PhaseRequest {
		return podapi.PhaseRequest{Header: podapi.Header{Term: 1, Job: 7, Incarnation: 1, Attempt: attempt}, Op: op}
	}
	p := State{Job: 7, Term: 1, Attempt: attempt{Incarnation: 1}, Void: attempt{Incarnation: 1}}
	for _, step := range []struct {
		op      podapi.Op
		attempt uint64
		late    bool
	}{
		{podapi.OpSuspend, 3, false},
		{podapi.OpSuspend, 3, false}, // repeated
		{podapi.OpContinue, 5, false},
		{podapi.OpSuspend, 3, true},
		{podapi.OpSuspend, 6, false},
		{podapi.OpContinue, 5, true},
	} {
		q := ask(step.op, step.attempt)
		v := p.admit(q)
		if late := v.refusal != nil && v.refusal.Code == apierror.Stale; late != step.late || v.run == step.late {
			t.Errorf("%s of attempt %d: %+v", step.op, step.attempt, v)
		}
		if v.run {
			p = p.begin(q, 0)
		}
	}
}
