package mpirun

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// What differs from a program that one starts by himself is said before the start, once,
// and only when it matters to the job.
func TestStrange(t *testing.T) {
	node := func(name string, open uint64, rdma ...string) control.Node {
		return control.Node{
			Node: job.NodeID(name), State: "alive", Role: "compute", Slots: 4, Limits: job.Limits{"nofile": {Hard: open}},
			RDMA: rdma, TCP: job.Speed{LatencyUS: 12, Mbits: 9400},
		}
	}
	const ib = "InfiniBand mlx5_0"
	for _, c := range []struct {
		name  string
		nodes []control.Node
		spec  job.Spec
		want  []string // words of each line
	}{
		{"plain", []control.Node{node("n1", 4096), node("n2", 4096)}, job.Spec{Ranks: 8}, nil},
		{"low limits", []control.Node{node("n1", 4096), node("n2", 100), node("n3", 100)}, job.Spec{Ranks: 8}, []string{"on n2, n3 are lower than in this shell: at most nofile (ulimit -n) 100"}},
		{"InfiniBand", []control.Node{node("n1", 4096, ib), node("n2", 4096, ib)}, job.Spec{Ranks: 8}, []string{"TCP, not by " + ib + "; TCP had 12 us, 9400 Mbit/s"}},
		{"an adapter of verbs", []control.Node{node("n1", 4096, ib), node("n2", 4096, ib)}, job.Spec{Ranks: 8}, []string{"see --fabric rdma"}},
		{"Slingshot", []control.Node{node("n1", 4096, "Slingshot cxi0"), node("n2", 4096, "Slingshot cxi0")}, job.Spec{Ranks: 8}, []string{"see --fabric ofi"}},
		{"within one node", []control.Node{node("n1", 4096, ib), node("n2", 4096, ib)}, job.Spec{Ranks: 4}, nil},
		{"a rank on each", []control.Node{node("n1", 4096, ib), node("n2", 4096, ib)}, job.Spec{Ranks: 2, PPN: 1}, []string{ib}},
		{"only one has it", []control.Node{node("n1", 4096, ib), node("n2", 4096)}, job.Spec{Ranks: 8}, nil},
	} {
		c.spec.Inherited = &job.Inherited{Limits: job.Limits{"nofile": {Soft: 1024, Hard: 4096}}}
		got := strange(c.nodes, &c.spec)
		if len(got) != len(c.want) {
			t.Errorf("%s: %q", c.name, got)
			continue
		}
		for i, w := range c.want {
			if !strings.Contains(got[i], w) {
				t.Errorf("%s: %q, want %q", c.name, got[i], w)
			}
		}
	}
}
