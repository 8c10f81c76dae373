package membership

import (
	"net/netip"
	"time"

	"github.com/lampause/lampause/job"
)

// ObserveEvery is how often Observer.Tick has to be called.
const ObserveEvery = tickEvery

// Observer is the table of one member without gossip, network and clock, for simulations. It gets no reports
// from other members, and accused members never answer a probe. Times count from an arbitrary start and never
// decrease. Not safe for concurrent use.
type Observer struct {
	table  *table
	probes []target // under way, the oldest first
}

// NewObserver returns the Observer of member self, which knows the first boot of every node as alive.
func NewObserver(self job.NodeID, nodes []job.NodeID) *Observer {
	t := newTable(self, DefaultTuning())
	for _, n := range nodes {
		t.seen(0, Meta{Node: n, Boot: 1}, netip.AddrPort{})
	}
	t.drain(0)
	return &Observer{table: t}
}

// Report is like Cluster.Report. The next Tick returns its consequences.
func (o *Observer) Report(now time.Duration, e Evidence) { o.table.report(now, e) }

// Tick lets time pass, and returns what has changed.
func (o *Observer) Tick(now time.Duration) []Event {
	for len(o.probes) > 0 && o.probes[0].sent+o.table.tun.DialTimeout <= now {
		o.table.probed(now, o.probes[0], reachNone)
		o.probes = o.probes[1:]
	}
	o.table.tick(now)
	out := o.table.drain(now)
	o.probes = append(o.probes, out.probes...)
	return out.events
}
