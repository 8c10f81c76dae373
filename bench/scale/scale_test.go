package scale

import (
	"context"
	"errors"
	"math"
	"runtime"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/tier"
)

// known is a model in which no two kinds of work cost the same.
func known() Model {
	m := Model{LatencyUS: 25, Gbits: 10, Cores: 4, MessageUS: 15, ByteNS: 4, ImageBytes: 80_000, Work: map[string]Cost{}}
	for i, p := range parts() {
		c := Cost{WaitMS: 1 + float64(i)/2}
		if p.all {
			c.CPUMS = 2 + float64(i)/4
		}
		m.Work[p.work] = c
	}
	return m
}

// simulate returns what follows from model and seed alone.
func simulate(t *testing.T, m Model, nodes int, seed uint64) Result {
	t.Helper()
	r, err := Simulate(t.Context(), m, nodes, seed)
	if err != nil {
		t.Fatal(err)
	}
	r.Cores = CoreTimes{}
	return r
}

func TestASeedGivesTheSameFigures(t *testing.T) {
	first := simulate(t, known(), 20, 1)
	if diff := cmp.Diff(first, simulate(t, known(), 20, 1)); diff != "" {
		t.Error(diff)
	}
	if cmp.Equal(first, simulate(t, known(), 20, 2)) {
		t.Error("another seed changes nothing")
	}
}

func TestTheJobGoesOnOnTheSpare(t *testing.T) {
	r := simulate(t, known(), 20, 1)
	if r.Spare != "n21" || r.Lost == "" || r.Lost == r.Spare || len(r.Late) > 0 {
		t.Errorf("lost %q, goes on on %q, late %v", r.Lost, r.Spare, r.Late)
	}
	if f := r.MS; !slices.IsSorted([]float64{1, f[Barrier], f[Stall], f[Commit], f[Sealed]}) || f[Recovery] <= 0 {
		t.Errorf("figures %v", f)
	}
	if r.MS[Detect] < millis(silenceMax) {
		t.Errorf("detected after %v ms", r.MS[Detect])
	}
}

// TestABarrierGrowsWithTheTree: where only latency counts, it is two ways for each level.
func TestABarrierGrowsWithTheTree(t *testing.T) {
	for nodes, levels := range map[int]int{8: 1, 17: 1, 18: 2, 60: 2, 258: 3} {
		r := simulate(t, Model{LatencyUS: 1000, Gbits: math.Inf(1), Cores: 1}, nodes, 1)
		if r.MS[Barrier] != float64(2*levels) || r.MS[Stall] != 4*r.MS[Barrier] || max(r.Depth, 1) != levels {
			t.Errorf("%d nodes: barrier %v, stall %v, depth %d; want %d levels", nodes, r.MS[Barrier], r.MS[Stall], r.Depth, levels)
		}
	}
}

// TestNodesOfOneMachineTakeTurns, and those with hosts of their own do not.
func TestNodesOfOneMachineTakeTurns(t *testing.T) {
	m := Model{Gbits: math.Inf(1), Cores: 1, Work: map[string]Cost{"capture-recv": {CPUMS: 3, WaitMS: 1}}}
	if apart, together := simulate(t, m, 8, 1).MS[Barrier], simulate(t, m.local(2), 8, 1).MS[Barrier]; apart != 4 || together != 13 {
		t.Errorf("a barrier takes %v ms on hosts, %v ms on two cores", apart, together)
	}
}

func TestFitFindsAKnownModel(t *testing.T) {
	want := known()
	seen := Measured{Cores: 2, MessageUS: want.MessageUS, ByteNS: want.ByteNS, ImageBytes: want.ImageBytes, Clusters: map[int]Figures{}}
	for _, n := range []int{2, 4, 8} {
		seen.Clusters[n] = simulate(t, want.local(seen.Cores), n, 1).MS
	}
	got, check, err := Fit(t.Context(), Model{LatencyUS: want.LatencyUS, Gbits: want.Gbits, Cores: want.Cores}, seen, 1)
	if err != nil || len(check) != len(seen.Clusters) {
		t.Fatalf("%d clusters checked: %v", len(check), err)
	}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b float64) bool { return math.Abs(a-b) < 0.1 })); diff != "" {
		t.Error(diff)
	}
}

func TestTimeLimits(t *testing.T) {
	m := known()
	m.Work["freeze"] = Cost{WaitMS: 5500} // more than is allowed, less than is waited for
	if r := simulate(t, m, 2, 1); !slices.Equal(r.Late, []string{"freeze"}) {
		t.Errorf("late: %v", r.Late)
	}
	m.Work["freeze"] = Cost{WaitMS: 60_000}
	if _, err := Simulate(t.Context(), m, 2, 1); !errors.Is(err, ErrStuck) {
		t.Errorf("pods that never freeze in time: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Simulate(ctx, known(), 2, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
}

// TestNothingGrowsWithTheSquare: a core that goes through all nodes for each node shows in the
// memory that is allocated, which other work on the machine does not change.
func TestNothingGrowsWithTheSquare(t *testing.T) {
	allocated := func(nodes int) float64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		simulate(t, known(), nodes, 1)
		runtime.ReadMemStats(&after)
		return float64(after.TotalAlloc - before.TotalAlloc)
	}
	if ratio := allocated(128) / allocated(32); ratio > 6 {
		t.Errorf("four times the nodes take %.1f times the memory", ratio)
	}
}

// TestBytesGrowWithTheNodes, and not with their square, over all links of trees of the same depth.
func TestBytesGrowWithTheNodes(t *testing.T) {
	few, many := simulate(t, known(), 32, 1), simulate(t, known(), 256, 1)
	for what, of := range map[string][2]Traffic{"checkpoint": {few.Checkpoint, many.Checkpoint}, "recovery": {few.Recovery, many.Recovery}} {
		if ratio := float64(of[1].AllBytes) / float64(of[0].AllBytes); !(ratio < 12) {
			t.Errorf("%s: eight times the nodes send %.1f times the bytes", what, ratio)
		}
	}
}

// TestAddressesOfFullNodes: only the ranks' addresses have to reach every node whole, and only once. The leader sends
// them no more often in a larger job.
func TestAddressesOfFullNodes(t *testing.T) {
	m := known()
	m.Ranks, m.PutBytes = 128, 50
	few, many := simulate(t, m, 65, 1), simulate(t, m, 260, 1)
	for what, of := range map[string][2]int{
		"launch":                   {few.Launch.AllBytes, many.Launch.AllBytes},
		"recovery":                 {few.Recovery.AllBytes, many.Recovery.AllBytes},
		"exchange, for the leader": {few.Exchange.Bytes, many.Exchange.Bytes},
	} {
		if ratio := float64(of[1]) / float64(of[0]); !(ratio < 6) {
			t.Errorf("%s: four times the nodes send %.1f times the bytes", what, ratio)
		}
	}
}

// wide has the costs of messages in docs/evaluation/scale.json, and the default job of lam bench scale.
func wide() Model {
	m := known()
	m.MessageUS, m.ByteNS, m.Ranks, m.PutBytes, m.Peers = 52, 24, 128, 400, 26
	m.Pairing = PairingCost{SumNS: 2000, ExchangeNS: 8000, Bytes: 100}
	return m
}

func TestWideJobLosesNoLease(t *testing.T) {
	tier.Cluster(t)
	m := wide()
	m.PutBytes *= 2 // job.MaxRanks lets only half of the ranks publish an address
	r := simulate(t, m, 1024, 1)
	if r.Ends != 128*26 || r.MS[Pair] == 0 || len(r.Late) > 0 {
		t.Errorf("%d ends a node, late %v, figures %v", r.Ends, r.Late, r.MS)
	}
}

// The leader's bytes in a checkpoint follow the pods, even if each is connected to all others.
func TestLeaderBytesIgnoreConnections(t *testing.T) {
	checkpoint := func(nodes, peers int) Traffic {
		m := wide()
		m.PutBytes, m.Peers = 0, peers
		return simulate(t, m, nodes, 1).Checkpoint
	}
	few, many, wider := checkpoint(20, 2), checkpoint(20, 2000), checkpoint(80, 2000)
	if many.Bytes > few.Bytes*101/100 || many.AllBytes < 100*few.AllBytes || wider.Bytes > 5*many.Bytes {
		t.Errorf("2 peers: %+v; 2,000 peers: %+v; and four times the nodes: %+v", few, many, wider)
	}
}

func TestPairingIsMeasured(t *testing.T) {
	if c, err := measurePairing(); err != nil || c.SumNS <= 0 || c.ExchangeNS <= 0 || c.Bytes < 50 || c.Bytes > 150 {
		t.Errorf("%+v, %v", c, err)
	}
}

// TestLeasesWaitForOtherWork at the leader: for a turn of long work, and for all messages that came before.
func TestLeasesWaitForOtherWork(t *testing.T) {
	m := known()
	m.Cores, m.Work["freeze"] = 1, Cost{CPUMS: 900}
	if r := simulate(t, m, 2, 1); len(r.Late) > 0 || r.MS[Lease] < millis(confirmEvery+timeSlice) {
		t.Errorf("late: %v; the slowest lease took %v ms", r.Late, r.MS[Lease])
	}
	m.MessageUS = 4500
	if r := simulate(t, m, 16, 1); !slices.Contains(r.Late, Lease) {
		t.Errorf("late: %v", r.Late)
	}
}
