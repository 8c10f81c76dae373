package lead

import (
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
	"github.com/lampause/lampause/test/faketime"
)

// TestUnsaved: the time counts from the start of a job, from each commit, and from the end
// of a recovery. Other entries of the log leave it alone.
func TestUnsaved(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var u unsaved
		const none = -1
		for i, c := range []struct {
			state       job.State
			incarnation job.Incarnation
			epoch       job.Epoch
			seconds     time.Duration // one second after the entry
		}{
			{job.Starting, 1, 0, none},
			{job.Running, 1, 0, 1},
			{job.Checkpointing, 1, 0, 2},
			{job.Running, 1, 1, 1},
			{job.Running, 1, 1, 2},
			{job.Recovering, 2, 1, none},
			{job.Running, 2, 1, 1},
			{job.Running, 3, 1, 1}, // from a snapshot
			{job.Done, 3, 1, none},
		} {
			j := &scheduler.Job{State: c.state, Incarnation: c.incarnation}
			if c.epoch > 0 {
				j.Epochs = []scheduler.Epoch{{Epoch: c.epoch}}
			}
			u.saw(&scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}})
			time.Sleep(time.Second)
			var want []conduct.Event
			if c.seconds != none {
				want = append(want, conduct.Unsaved{Job: 7, Incarnation: c.incarnation, Epoch: c.epoch, For: c.seconds * time.Second})
			}
			if got := u.events(); !slices.Equal(got, want) {
				t.Errorf("entry %d: %+v, want %+v", i, got, want)
			}
		}
	})
}
