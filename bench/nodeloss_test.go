package bench

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
)

// A job may end at any moment of the scenario: the caller learns of it, and whether a node is off.
func TestLoseNode(t *testing.T) {
	at := time.Unix(100, 0)
	for name, c := range map[string]struct {
		state job.State
		next  string // the job's event after the power-off
		want  Loss
		err   error
	}{
		"recovers":       {job.Running, "recovery.done", Loss{"n2", at, map[string]float64{"total": 7}}, nil},
		"ends meanwhile": {job.Running, "job.ended", Loss{Node: "n2"}, ErrNoRecovery},
		"has ended":      {job.Done, "", Loss{}, ErrNoRecovery},
	} {
		t.Run(name, func(t *testing.T) {
			mux := http.NewServeMux()
			mux.HandleFunc("GET /v1/jobs/1", func(w http.ResponseWriter, _ *http.Request) {
				controltest.JSON(w, control.JobDetail{Job: control.Job{Job: 1, State: c.state, Placement: []job.PodPlacement{{Node: "n2"}}}})
			})
			mux.HandleFunc("GET /v1/events", func(w http.ResponseWriter, r *http.Request) {
				if r.FormValue("after") != "1" {
					controltest.JSON(w, control.Event{Seq: 1, Job: 1, Event: "recovery.done"})
					controltest.End(w)
					return
				}
				controltest.JSON(w, control.Event{Seq: 2, Job: 2, Event: "job.ended"})
				controltest.JSON(w, control.Event{Seq: 3, Job: 1, Event: c.next, Time: at, Data: map[string]any{"total_ms": 7, "incarnation": 2}})
			})
			dirs := paths.Dirs{Runtime: controltest.Runtime(t)}
			controltest.Serve(t, dirs.Runtime, "n1", mux)
			var off job.NodeID
			first := func(pods []job.PodPlacement) job.NodeID { return pods[0].Node }
			got, err := Booted("", dirs.Client()).LoseNode(t.Context(), 1, first, func(_ context.Context, n job.NodeID) error {
				off = n
				return nil
			})
			if d := cmp.Diff(c.want, got); d != "" || !errors.Is(err, c.err) || off != c.want.Node {
				t.Errorf("error %v, powered off %q\n%s", err, off, d)
			}
		})
	}
}
