package e2e

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// Every checkpoint gets a cost beyond its stall, also with a named interval, and so does its copy to a directory.
func TestCheckpointsHaveTheirCost(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		s := c.shifts(1, "mpich", 24, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h")
		for i, flags := range [][]string{nil, nil, {"--to", s.work + ".stored"}} {
			s.must("lam", append([]string{"checkpoint", "1"}, flags...)...)
			c.await(patience, "the cost", func() bool { return c.job(1).CostEpoch > job.Epoch(i) })
		}
		events, sum := s.named("checkpoint.cost"), 0.0
		for _, e := range events {
			ms := func(key string) float64 { v, _ := e.Data[key].(float64); return v }
			if sum += ms("cost_ms"); ms("cpu_ms") <= 0 || ms("bytes") <= 0 || ms("cost_ms") <= ms("stall_ms") {
				t.Errorf("%+v", e)
			}
		}
		if j := c.job(1); len(events) != 4 || j.TotalCostMS != sum || j.CostMS <= 0 || j.CostMS >= sum || j.Pace != nil {
			t.Errorf("%d events with %v ms, and the job has %+v", len(events), sum, j.Job)
		}
		if out := s.must("lam", "job", "1"); !strings.Contains(out, "of run time for checkpoint") {
			t.Error(out)
		}
		s.ends()
	})
}
