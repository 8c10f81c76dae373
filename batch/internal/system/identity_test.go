package system

import "testing"

func TestJobIs(t *testing.T) {
	for name, c := range map[string]struct {
		own, recorded Identity
		first, want   bool
	}{
		"requeued":                   {Identity{Kind: KindSlurm, Submitted: "2"}, Identity{Submitted: "1"}, false, true},
		"number reused":              {Identity{Kind: KindSlurm, Submitted: "2"}, Identity{Submitted: "1"}, true, false},
		"reused, and requeued":       {Identity{Kind: KindSlurm, Origin: "login:2"}, Identity{Origin: "login:1"}, false, false},
		"controller moved":           {Identity{Kind: KindSlurm, Server: "b", Origin: "o"}, Identity{Server: "a", Origin: "o"}, false, true},
		"other cluster":              {Identity{Kind: KindSlurm, Server: "b", Origin: "p"}, Identity{Server: "a", Origin: "o"}, false, false},
		"other session of one run":   {Identity{Kind: KindGridEngine, Submitted: "1"}, Identity{Submitted: "1"}, true, true},
		"PBS without a run count":    {Identity{Kind: KindPBS, Submitted: "2"}, Identity{Submitted: "1"}, false, false},
		"ledger of a release":        {Identity{Kind: KindPBS, Server: "a", Submitted: "2"}, Identity{}, false, true},
		"release, and number reused": {Identity{Kind: KindPBS, Server: "a", Submitted: "2"}, Identity{}, true, false},
	} {
		j := Job{Run: "this", First: c.first, Identity: c.own}
		if got := j.Is(c.recorded, "earlier"); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestParseName(t *testing.T) {
	for name, want := range map[string]Identity{
		"slurm-a-b-7_2.at-0123abcd.old-3": {Kind: KindSlurm, Cluster: "a-b", Number: "7_2"},
		JobID("12[3].head.site"):          {Kind: KindPBS, Server: "head.site", Number: "12[3].head.site"},
		"job-7_2.old-1":                   {Kind: KindGridEngine, Number: "7"},
		"job-12.0-1700000000":             {Kind: KindOther},
	} {
		if got := ParseName(name); got != want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
