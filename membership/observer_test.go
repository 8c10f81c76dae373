package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
)

// TestObserver: the accused member is suspected and then held dead, and no other one.
func TestObserver(t *testing.T) {
	o := NewObserver("n1", []job.NodeID{"n1", "n2", "n3", "n4"})
	o.Report(0, Evidence{Node: "n3", Source: SourcePod})
	var got []string
	for now := ObserveEvery; now < 5*time.Second; now += ObserveEvery {
		for _, e := range o.Tick(now) {
			got = append(got, string(e.Node)+" "+string(e.Kind))
		}
	}
	if want := []string{"n3 suspect", "n3 dead"}; !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}
}

// A tick looks at the members in doubt, however many others there are.
func TestTicksLookAtSuspectsOnly(t *testing.T) {
	for _, n := range []int{8, 4096} {
		var nodes []job.NodeID
		for i := range n {
			nodes = append(nodes, job.NodeID(fmt.Sprint("n", i)))
		}
		o := NewObserver("n0", nodes)
		o.Report(time.Second, Evidence{Node: "n5", Source: SourcePod})
		if o.Tick(time.Second); len(o.table.watched) != 1 {
			t.Errorf("%d of %d members are looked at", len(o.table.watched), n)
		}
	}
}
