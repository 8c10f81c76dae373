package slurmjob

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lampause/lampause/batch/internal/system/slurm"
)

// variables is an environment.
type variables map[string]string

func (v variables) get(key string) string { return v[key] }

// TestSpreadOver places ranks as srun would, and keeps spares free.
func TestSpreadOver(t *testing.T) {
	const four, asked = "SLURM_JOB_NODELIST=n[1-4] SLURM_JOB_CPUS_PER_NODE=8(x4) ", "SLURM_NTASKS=16 SLURM_NTASKS_PER_NODE=4 SLURM_TASKS_PER_NODE=4(x4)"
	for _, c := range []struct {
		line   string
		spares int
		env    string
		want   string // ranks, and slots by node, of spares in brackets
	}{
		{"./a", 0, four + asked, "16: 4 4 4 4"},
		{"./a", 1, four + asked, "12: 4 4 4 [4]"},
		{"./a", 1, four + asked + " SLURM_NTASKS_PER_NODE=", "16: 6 5 5 [6]"},
		{"./a", 1, four + asked + " " + slurm.CountedVariable + "=1", "16: 6 5 5 [6]"},
		{"./a", 1, four + "SLURM_NTASKS=6 SLURM_TASKS_PER_NODE=2(x2),1(x2) SLURM_JOB_CPUS_PER_NODE=2,4,1(x2)", "6: 2 3 1 [3]"},
		{"-n 2 ./a", 0, four + asked, "2: 1 1 [1] [1]"},
		{"-n 9 ./a", 1, four + asked, "9: 7 1 1 [7]"},
		{"-N 2 ./a", 0, four + asked, "8: 4 4 [4] [4]"},
		{"-N 3 --ntasks-per-node=2 ./a", 1, four + asked, "6: 2 2 2 [2]"},
		{"./a", 1, four + "SLURM_TASKS_PER_NODE=8(x4)", "3: 1 1 1 [1]"},
		{"./a", 0, "SLURM_JOB_NODELIST=n1,n7 SLURM_NTASKS=5 SLURM_TASKS_PER_NODE=3,2", "5: 3 2"},
		{"-n 9 -c 4 ./a", 0, four + asked, "do not fit"},
		{"-N 4 ./a", 1, four + asked, "3 nodes can have ranks"},
		{"./a", 4, four + asked, "leave none"},
		{"./a", 1, four + asked + " living=n[1,3-4]", "12: 4 4 4"},
		{"-n 2 ./a", 0, four + asked + " living=n[2-4]", "2: 1 1 [1]"},
		{"./a", 0, four + asked + " living=n[1,3-4]", "16: 4 4 4 4"},
		{"-n 40 ./a", 4, four + asked + " SLURM_RESTART_COUNT=1", "40: 8 [8] [8] [8]"},
		{"-N 5 ./a", 0, four + asked + " SLURM_RESTART_COUNT=1", "16: 4 4 4 4"},
		{"./a", 0, four + "SLURM_NTASKS=1 SLURM_TASKS_PER_NODE=4(x3)", "it is for 3 nodes"},
		{"./a", 0, four + "SLURM_NTASKS=1 SLURM_TASKS_PER_NODE=4(x", "no number"},
	} {
		command, err := ParseSrun(strings.Fields(c.line))
		if err != nil {
			t.Fatal(err)
		}
		env := variables{}
		for _, v := range strings.Fields(c.env) {
			key, value, _ := strings.Cut(v, "=")
			env[key] = value
		}
		s, err := spreadOver(command, c.spares, env["living"], env.get)
		got := fmt.Sprintf("%d:", s.ranks)
		for i, h := range s.hosts {
			if i < len(s.hosts)-s.spares {
				got += fmt.Sprintf(" %d", h.Slots)
			} else {
				got += fmt.Sprintf(" [%d]", h.Slots)
			}
		}
		if err != nil {
			got = err.Error()
		}
		if got != c.want && (err == nil || !strings.Contains(got, c.want)) {
			t.Errorf("%s, %d spares, %s: %s; want %s", c.line, c.spares, c.env, got, c.want)
		}
	}
}

// FuzzCounts: whatever a variable has, there is a number for each node or an error.
func FuzzCounts(f *testing.F) {
	f.Add("4(x2),3")
	f.Fuzz(func(t *testing.T, text string) {
		all, err := counts(text)
		if (err == nil) != (len(all) > 0) {
			t.Errorf("%q: %v, %v", text, all, err)
		}
	})
}

func TestFewerCPUsThanRanks(t *testing.T) {
	env := variables{"SLURM_JOB_NODELIST": "n[1-2]", "SLURM_JOB_CPUS_PER_NODE": "4,2", "SLURMD_NODENAME": "n1"}.get
	for _, c := range []struct {
		perNode, here int
		want          string
	}{{2, 4, ""}, {2, 1, "n1 has fewer CPUs (1) than ranks (2)"}, {3, 4, "n2 has fewer CPUs (2) than ranks (3)"}} {
		s, err := spreadOver(Command{PerNode: c.perNode}, 0, "", env)
		if got, _, _ := strings.Cut(s.crowded(env, c.here), ","); err != nil || got != c.want {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}
