package api

import (
	"fmt"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// recoveryReports returns a line for each loss and each recovery of a job after an event, and the number
// of the last event that got one. A restart is no recovery, and what came before it is not reported.
func recoveryReports(events []scheduler.Event, id job.Label, after uint64) (all []control.RecoveryReport, last uint64) {
	last = after
	restarting := false
	for _, e := range events {
		if e.Job != id.ID {
			continue
		}
		r := recoveryReport(e, id)
		switch {
		case e.Name == "job.restarted":
			all, restarting = nil, true
		case r.Text == "":
		case e.Seq <= after || r.Done && restarting:
			restarting = false
		default:
			all, last, restarting = append(all, r), e.Seq, false
		}
	}
	return all, last
}

// recoveryReport returns the line of an event; most have none.
func recoveryReport(e scheduler.Event, id job.Label) (r control.RecoveryReport) {
	plan, result := fmt.Sprintf("rolling back to epoch %d", e.Epoch), fmt.Sprintf("resumed from epoch %d", e.Epoch)
	if e.Epoch == 0 {
		plan, result = "no checkpoint yet, starting again", "started again"
	}
	recovered := "recovered, "
	if live, _ := e.Data["live"].(bool); live {
		plan, result, recovered = "moving its ranks", "moved, no work repeated", ""
	}
	switch e.Name {
	case "recovery.waiting":
		plan = "waiting for a spare node"
		fallthrough
	case "recovery.begun":
		r.Text = fmt.Sprintf("job %v: %s; %s", id, scheduler.Plain(fmt.Sprint(e.Data["cause"])), plan)
	case "recovery.done":
		r.Text, r.Done = fmt.Sprintf("job %v: %s%s", id, recovered, result), true
	}
	return r
}
