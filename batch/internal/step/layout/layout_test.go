package layout

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/internal/api/hostfile"
)

// request is for a job whose nodes differ, which the test against Slurm does not have.
func request(line string) (Request, error) {
	env := map[string]string{
		"SLURM_JOB_NODELIST": "a,b,c", "SLURM_JOB_CPUS_PER_NODE": "2,4(x2)", "SLURM_JOB_NUM_NODES": "3", "SLURM_MEM_PER_CPU": "100",
	}
	getenv := func(name string) string { return env[name] }
	o, err := options.Parse(append(strings.Fields(line), "program"), getenv)
	if err != nil {
		return Request{}, err
	}
	all, err := ReadAllocation(getenv)
	if err != nil {
		return Request{}, err
	}
	return NewRequest(o, all, site.Config{"SelectTypeParameters": "CR_CORE_MEMORY"})
}

func TestPlace(t *testing.T) {
	for steps, want := range map[string]string{ // the node of each rank, for steps that run at the same time
		"-n7":                                  "aabbbcc",
		"-n9 -m cyclic":                        "abcabcbcb",
		"-n9 -m plane=3":                       "aabbbcccb",
		"-n5 -m block,pack":                    "aabbb",
		"-n5 -c2":                              "abbcc",
		"-n12 -O":                              "aaabbbbbcccc",
		"-N1 -n3":                              "bbb",
		"-n11":                                 "refused",
		"-n1 --mem=500":                        "refused",
		"-n1; -n1; -n1; -n1; -n1 --overlap":    "a; b; c; waits; a",
		"-n3 -c2; -n1 -c2; -n1 -c2; -n1 -c1":   "abc; b; c; waits",
		"-n2 -c1 --mem=300; -n1 -c1 --mem=300": "bc; waits",

		"-N1 -wa -m arbitrary --ntasks-per-node=3": "a",
	} {
		var running []Share
		var got []string
		for line := range strings.SplitSeq(steps, ";") {
			if r, err := request(line); err != nil {
				got = append(got, "refused")
			} else if l := r.Place(running); l == nil {
				got = append(got, "waits")
			} else {
				running, got = append(running, l...), append(got, strings.Join(nodesOfRanks(l), ""))
			}
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s: %q, want %s", steps, got, want)
		}
	}
}

func nodesOfRanks(l Layout) []string {
	nodes := make([]string, l.Tasks())
	for _, s := range l {
		for _, rank := range s.Ranks {
			nodes[rank] = s.Node.Name
		}
	}
	return nodes
}

func TestStepsNeverShareCPUs(t *testing.T) {
	words := rapid.SampledFrom(strings.Fields(`-n1 -n2 -n5 -n13 -N1 -N2 -N1-3 -c1 -c3 -O --exact -wb -wc,a,c -xa -r1 -r7 -mcyclic -mplane=2
		-marbitrary -m*,pack --ntasks-per-node=2 --mem=150 --mem-per-cpu=150`))
	rapid.Check(t, func(t *rapid.T) {
		var running []Share
		taken := map[string]bool{}
		for range 20 {
			r, err := request(strings.Join(rapid.SliceOfN(words, 0, 4).Draw(t, "options"), " "))
			if err != nil {
				continue
			}
			l := r.Place(running)
			if l != nil && (l.Tasks() != r.tasksOn(len(l)) || slices.Contains(nodesOfRanks(l), "")) {
				t.Fatalf("tasks are missing: %+v", l)
			}
			for _, s := range l {
				if len(s.Ranks) == 0 || len(s.CPUs) == 0 {
					t.Fatalf("an empty share: %+v", l)
				}
				for _, cpu := range s.CPUs {
					key := fmt.Sprint(s.Node.Name, cpu)
					if taken[key] {
						t.Fatalf("%s is given twice", key)
					}
					taken[key] = true
				}
			}
			running = append(running, l...)
		}
	})
}

func TestNotation(t *testing.T) {
	for _, list := range []string{"n1", "n[1-3,5]", "n[9-10]", "n[008-010],big,r1n[2,1]", "a,b"} {
		if names, err := hostfile.Expand("list", list); err != nil || Hostlist(names) != list {
			t.Errorf("%s became %s: %v", list, Hostlist(names), err)
		}
	}
	if got := Counts([]int{4, 4, 1, 4}); got != "4(x2),1,4" {
		t.Error(got)
	}
}
