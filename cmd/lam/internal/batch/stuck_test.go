package batch

import (
	"testing"

	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/job"
)

func TestStuckJobIsNotRequeuedForEver(t *testing.T) {
	for _, tc := range []struct {
		from         []job.Epoch
		fails, saves int
		want         bool
	}{
		{[]job.Epoch{0, 1, 1, 1}, 1, 0, true},
		{[]job.Epoch{0, 1, 1}, 1, 0, false},
		{[]job.Epoch{0, 1, 1, 2}, 1, 0, false},
		{[]job.Epoch{0, 1, 1, 1}, 0, 0, false}, // preempted early
		{[]job.Epoch{0, 1, 1, 1}, 1, 1, false},
	} {
		said := false
		c := carrier{Config: Config{Say: func(string) { said = true }}, step: &ledger.Step{Ledger: &ledger.Ledger{}}, fails: tc.fails, saves: tc.saves}
		for _, e := range tc.from {
			c.step.Record.Runs = append(c.step.Record.Runs, ledger.Run{From: e})
		}
		if got := c.stuck(); got != tc.want || said != tc.want {
			t.Errorf("%+v: %v, said %v", tc, got, said)
		}
	}
}
