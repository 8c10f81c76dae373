package bind

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/internal/kernel/cpus"
)

// machine has two sockets with two cores each. CPUs N and N+4 share a core.
func machine(t *testing.T) string {
	t.Helper()
	top := t.TempDir()
	for id := range 8 {
		dir := fmt.Sprintf("%s/cpu/cpu%d/topology/", top, id)
		if err := errors.Join(os.MkdirAll(dir, 0o755),
			os.WriteFile(dir+"physical_package_id", fmt.Append(nil, id%4/2), 0o644),
			os.WriteFile(dir+"core_cpus_list", fmt.Appendf(nil, "%d,%d", id%4, id%4+4), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return top
}

func TestSets(t *testing.T) {
	system := machine(t)
	config := site.Read(func(string) string {
		return strings.TrimPrefix(site.Variable("TaskPlugin   = task/cgroup,task/affinity\nTaskPluginParam = (null type)\n"), site.Name+"=")
	})
	for _, c := range []struct{ usable, line, want string }{
		{"0-7", "-n2", "[0-1,4-5 2-3,6-7]"},
		{"0-7", "-n3", "[0-7 0-7 0-7]"},
		{"0-7", "-n4", "[0,4 2,6 1,5 3,7]"},
		{"0-7", "-n4 -m block:block", "[0,4 1,5 2,6 3,7]"},
		{"0-7", "-n8", "[0 2 4 6 1 3 5 7]"},
		{"0-7", "-n2 -c4", "[0-1,4-5 2-3,6-7]"},
		{"0-7", "-n2 -c2 --hint=nomultithread", "[0-1 2-3]"},
		{"0-7", "-n2 -c2 --threads-per-core=1 -m *:fcyclic", "[0,2 1,3]"},
		{"0-7", "-n1 --cpu-bind=ldoms", "[0-1,4-5]"},
		{"0-7", "-n3 --cpu-bind=map_cpu:5,2", "[5 2 5]"},
		// After a restart with other CPUs.
		{"2-3", "-n3 --cpu-bind=cores", "[2-3 2-3 2-3]"},
		{"2-3,6-7", "-n2 --cpu-bind=map_cpu:0,2", "[2 6]"},
	} {
		usable, err1 := cpus.Parse(c.usable)
		node, err2 := cpus.Read(system, usable)
		o, err3 := options.Parse(strings.Fields(c.line+" program"), func(string) string { return "" })
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		share := layout.Share{Node: layout.Node{CPUs: 8}, Ranks: make([]int, o.Tasks), CPUs: []int{0, 1, 2, 3, 4, 5, 6, 7}}
		if got := fmt.Sprint(NewPolicy(o, config).Sets(node, share)); got != c.want {
			t.Errorf("%s on %s: %s, want %s", c.line, c.usable, got, c.want)
		}
		if NewPolicy(o, site.Config{"TaskPlugin": "task/none"}) != nil {
			t.Errorf("%s binds where Slurm does not", c.line)
		}
	}
}
