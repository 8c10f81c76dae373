package carry

import (
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/base/cost"
)

func TestCharge(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		r           saved
		latest, sum time.Duration
	}{
		"one node":         {saved{Saved: Saved{Took: 9 * s}, parts: cost.Parts{Stall: s, Wall: 8 * s, CPU: 2 * s}}, 3 * s, 3 * s},
		"several nodes":    {saved{Saved: Saved{Took: 9 * s, OnNodes: &NodesCost{Stored: 4 * s, Since: 7 * s}}}, 4 * s, 7 * s},
		"the last of many": {saved{Saved: Saved{Took: 9 * s, OnNodes: &NodesCost{Since: s}}, last: true}, 0, 10 * s},
		"the last":         {saved{Saved: Saved{Took: 9 * s}, last: true}, 0, 9 * s},
	} {
		v := saver{carrier: &carrier{step: &ledger.Step{Record: ledger.Record{Runs: []ledger.Run{{}}}}}}
		done := v.charge(c.r)
		if run := v.run(); done.Cost != c.latest || done.Took != 9*s || run.CheckpointCost != c.latest || run.Cost != c.sum {
			t.Errorf("%s: %+v, recorded as %+v", name, done, run)
		}
	}
}
