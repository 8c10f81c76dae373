package chaos

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// Plans repeat, fit their clusters, and together have every fault and program.
func TestPlans(t *testing.T) {
	const seeds = 2000
	seen, beyond := map[string]bool{}, 0
	for seed := range uint64(seeds) {
		p := New(seed)
		if !reflect.DeepEqual(p, New(seed)) || reflect.DeepEqual(p.Blows, New(seed+1).Blows) {
			t.Fatalf("not a plan of its seed alone: %v", p)
		}
		if p.Nodes() < 2*p.Replicas-1 || p.Spares < 1 {
			t.Errorf("too few nodes: %v", p)
		}
		seen[p.Program], seen[fmt.Sprint("firewall ", p.Firewall)] = true, true
		if p.Blows[0].Early || !p.Promised(len(p.Blows)) {
			beyond++
		}
		for i, b := range p.Blows {
			for k, f := range b.Faults {
				seen[string(f.Kind)] = true
				ofPod := f.Target.Role == Host || f.Target.Role == Holder
				if ofPod && f.Target.Index >= p.Pods || f.Kind == Damage && i < len(p.Blows)-1 || slices.ContainsFunc(b.Faults[:k], f.excludes) {
					t.Errorf("%v has no place in %v", f, p)
				}
			}
		}
	}
	want := append(Programs(), "firewall true", "firewall false", string(Drain))
	for _, k := range kinds() {
		want = append(want, string(k))
	}
	if never := slices.DeleteFunc(want, func(name string) bool { return seen[name] }); len(never) > 0 {
		t.Errorf("in no plan: %v", never)
	}
	if beyond < seeds/50 || beyond > seeds/5 {
		t.Errorf("%d of %d plans strike early or go beyond the promise", beyond, seeds)
	}
}

// Wide rounds have full nodes, and leave the plans of other seeds as they were.
func TestWidePlans(t *testing.T) {
	programs := map[string]bool{}
	for seed := range uint64(50) {
		p := New(Wide + seed)
		if programs[p.Program] = true; p.Pods != 2 || p.PerPod != 32 || p.Nodes() < 2*p.Replicas-1 || New(seed).PerPod > 2 {
			t.Errorf("%v\n%v", p, New(seed))
		}
	}
	if len(programs) != 2 {
		t.Errorf("programs: %v", programs)
	}
}

func TestJudge(t *testing.T) {
	first, leader := Target{Host, 0}, Target{Leader, 0}
	of := func(faults ...Fault) Blow { return Blow{Faults: faults} }
	oneNode := of(Fault{Kind: Power, Target: first}, Fault{Kind: Cut, Target: first}, Fault{Kind: ClockJumps, Target: leader}, Fault{Kind: Outage})
	twoNodes := of(Fault{Kind: Power, Target: first}, Fault{Kind: DiskDies, Target: leader})
	killRank := []Fault{{Kind: Kill, Process: Rank, Target: first}}
	for _, c := range []struct {
		name     string
		replicas int
		second   Blow
		end      End
		want     Verdict
	}{
		{"the same results", 2, oneNode, End{Blows: 2, Same: true}, Equal},
		{"one node of two", 2, oneNode, End{Blows: 2, Code: 75}, Lost},
		{"two nodes of three", 3, twoNodes, End{Blows: 2, Code: 69}, Lost},
		{"two nodes of two", 2, twoNodes, End{Blows: 2, Code: 69}, GivenUp},
		{"a side of two nodes", 2, of(Fault{Kind: Split, Target: first}), End{Blows: 2, Code: 75}, GivenUp},
		{"before the first checkpoint", 2, Blow{Early: true}, End{Blows: 2, Code: 69}, Lost},
		{"a rank before the first checkpoint", 2, Blow{Early: true, Faults: killRank}, End{Blows: 2, Code: 137}, Lost},
		{"a rank of a protected job", 2, of(killRank...), End{Blows: 2, Code: 137}, Lost},
		{"a rank that nobody killed", 2, Blow{Early: true}, End{Blows: 2, Code: 137}, Lost},
		{"before the blow that excuses it", 2, twoNodes, End{Blows: 1, Code: 69}, Lost},
		{"no excuse for a crash", 2, twoNodes, End{Blows: 2, Code: 139, Same: true}, Lost},
		{"none for other results", 2, twoNodes, End{Blows: 2}, Wrong},
		{"an overrun after a sleep", 2, of(Fault{Kind: Sleep, Target: first}), End{Blows: 2, Code: 70, Overrun: true}, Warned},
		{"an overrun without a cause", 2, oneNode, End{Blows: 2, Code: 70, Overrun: true}, Lost},
		{"nor after a kill", 2, of(Fault{Kind: Kill, Process: Supervisor, Target: first}), End{Blows: 2, Code: 70, Overrun: true}, Lost},
		{"none for a hang", 2, twoNodes, End{Blows: 2, Hung: true}, Hung},
	} {
		if got := (Plan{Replicas: c.replicas, Blows: []Blow{oneNode, c.second}}).Judge(c.end); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestSummary(t *testing.T) {
	got := Summary([]Round{
		{Plan: Plan{Seed: 7, Program: "pairs"}, Verdict: Equal, Faults: []Fault{{Kind: Power}, {Kind: Kill, Process: Rank}}, Recoveries: 2},
		{Plan: Plan{Seed: 8, Program: "pairs"}, Verdict: Hung, Faults: []Fault{{Kind: Power}}},
		{Plan: Plan{Seed: 9, Program: "habits"}, Verdict: Skipped},
	}, 5*time.Minute)
	for _, want := range []string{
		"| 5 | 3 | 3 | 2 | 1 | 0 | 0 | 1 | 0 | 1 | 0 | 0 |\n", "Programs: pairs 2.", "Faults: SIGKILL of a rank 1, power 2.\n\nhung: ./run chaos --seed 8",
	} {
		if !strings.Contains(got, want) || strings.Count(got, "--seed") != 1 {
			t.Errorf("no %q, or not one seed to replay, in\n%s", want, got)
		}
	}
}
