package nodes

import (
	"net/http"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/controltest"
)

// The cost of a stored checkpoint is awaited, and those on the nodes are reported once.
func TestCosts(t *testing.T) {
	const s, took = time.Second, time.Minute
	answers := make(chan control.Job, 2)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/jobs/1", func(w http.ResponseWriter, _ *http.Request) {
		is := <-answers
		is.Nodes = []job.NodeID{"n1", "n2"}
		controltest.JSON(w, control.JobDetail{Job: is})
	})
	runtime := controltest.Runtime(t)
	defer controltest.Serve(t, runtime, "n1", mux)()
	var k costs
	for _, c := range []struct {
		epoch job.Epoch
		says  []control.Job
		want  carry.NodesCost
	}{
		{3, []control.Job{{CostEpoch: 2, CostMS: 1000, TotalCostMS: 2000}, {CostEpoch: 3, CostMS: 3000, TotalCostMS: 5000}}, carry.NodesCost{Stored: 3 * s, Since: 5 * s, Nodes: 2}},
		{5, []control.Job{{CostEpoch: 5, CostMS: 2000, TotalCostMS: 8000}}, carry.NodesCost{Stored: 2 * s, Since: 3 * s, Nodes: 2}},
		{6, []control.Job{{State: job.Recovering, CostEpoch: 5, CostMS: 2000, TotalCostMS: 8000}}, carry.NodesCost{Stored: took / 5, Nodes: 2}},
		{7, []control.Job{{CostEpoch: 8, CostMS: 20000, TotalCostMS: 30000}}, carry.NodesCost{Stored: 20 * s, Since: 22 * s, Nodes: 2}},
	} {
		for _, is := range c.says {
			answers <- is
		}
		if got := *k.of(t.Context(), controltest.Client(runtime), 1, c.epoch, took); got != c.want {
			t.Errorf("epoch %d: %+v, want %+v", c.epoch, got, c.want)
		}
	}
}
