package lead

import (
	"context"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/faketime"
)

// datesLog is a log that loses the first command.
type datesLog struct {
	Scheduler // nil: nothing else is asked

	st   *scheduler.State
	lost bool
}

func (d *datesLog) State() *scheduler.State { return d.st }

func (d *datesLog) Apply(_ context.Context, c scheduler.Command) (scheduler.Result, error) {
	if !d.lost {
		d.lost = true
		return scheduler.Result{}, scheduler.ErrUnknownOutcome
	}
	d.st, _ = scheduler.Step(d.st, d.st.Index+1, c)
	return scheduler.Result{State: d.st}, nil
}

// TestDates: the log hears some minutes before a node has to be free, from whoever leads then.
func TestDates(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		log := &datesLog{}
		by := time.Now().Add(2 * time.Hour)
		for i, c := range []scheduler.Command{
			{Join: &scheduler.Join{Node: "n1", Boot: 1, Slots: 1}},
			{Drain: &scheduler.Drain{Nodes: []job.NodeID{"n1"}, By: by.UnixMilli()}},
		} {
			log.st, _ = scheduler.Step(log.st, uint64(i+1), c)
		}
		l := New(Config{Scheduler: log, Log: lamdtest.Log(t)})
		lead := func(until time.Time) {
			ctx, cancel := context.WithDeadline(t.Context(), until)
			defer cancel()
			l.keepDates(ctx)
		}
		lead(by.Add(-time.Hour))
		lead(by.Add(-11 * time.Minute))
		if n := log.st.Nodes["n1"]; n.FreeBy != by.UnixMilli() {
			t.Errorf("too early: %+v", n)
		}
		lead(by.Add(-9 * time.Minute))
		if n := log.st.Nodes["n1"]; n.FreeBy != 0 || !n.Drained {
			t.Errorf("too late: %+v", n)
		}
	})
}
