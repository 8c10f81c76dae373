package api

import (
	"slices"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

func TestRecoveryReports(t *testing.T) {
	lost := map[string]any{"cause": "lost node n2"}
	events := []scheduler.Event{
		{Seq: 1, Job: 7, Name: "recovery.begun", Data: lost},
		{Seq: 2, Job: 7, Name: "job.restarted", Epoch: 3},
		{Seq: 3, Job: 7, Name: "recovery.done", Epoch: 3},
		{Seq: 4, Job: 7, Name: "recovery.waiting", Epoch: 4, Data: lost},
		{Seq: 5, Job: 7, Name: "recovery.begun", Epoch: 4, Data: lost},
		{Seq: 6, Job: 7, Name: "recovery.done", Epoch: 4},
		{Seq: 7, Job: 8, Name: "recovery.begun", Data: lost},
	}
	all := []control.RecoveryReport{
		{Text: "job 7: lost node n2; waiting for a spare node"},
		{Text: "job 7: lost node n2; rolling back to epoch 4"},
		{Text: "job 7: recovered, resumed from epoch 4", Done: true},
	}
	for after, want := range map[uint64][]control.RecoveryReport{0: all, 5: all[2:], 6: nil} {
		if got, last := recoveryReports(events, job.Label{ID: 7}, after); !slices.Equal(got, want) || last != 6 {
			t.Errorf("after %d: %v up to %d, want %v", after, got, last, want)
		}
	}
}
