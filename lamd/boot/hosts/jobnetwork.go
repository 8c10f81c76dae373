package hosts

import (
	"context"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/lamd/peer/netprobe"
)

// PreferHostNetwork is an argument for Options.Daemon. With it, the jobs of a cluster with the network tap use the switch
// only where the hosts' network is ruled out.
const PreferHostNetwork = "--prefer-host-network"

// probeNetwork is the probe of a job's start, made by the agents. It follows try.
func (b *boot) probeNetwork(ctx context.Context) *netprobe.Obstacle {
	var nodes []job.NodeID
	byName := map[job.NodeID]*host{}
	for _, h := range b.hosts {
		nodes, byName[job.NodeID(h.entry.Host)] = append(nodes, job.NodeID(h.entry.Host)), h
	}
	// A request that is given up would leave its session out of step, so these have the longer limit of a boot.
	ctx, cancel := context.WithTimeout(ctx, lookMax)
	defer cancel()
	return netprobe.Run(ctx, nodes, func(_ context.Context, node job.NodeID, q netprobe.Request) (r netprobe.Reply, err error) {
		err = byName[node].s.ask(ctx, doProbe, probeOrder{byName[node].addr, q}, &r)
		return r, err
	})
}

// usesHostNetwork reports whether daemons with these arguments give jobs the hosts' network by default.
func usesHostNetwork(network string, args []string) bool {
	return network == job.NetworkHost || slices.Contains(args, PreferHostNetwork)
}

// examineJobNetwork says which network a job on the hosts would get.
func (b *boot) examineJobNetwork(ctx context.Context) Finding {
	r := doctor.Result{Check: doctor.CheckJobNetwork, Status: doctor.OK, Detail: b.o.Network}
	if !usesHostNetwork(b.o.Network, b.o.Daemon) {
		return Finding{Result: r}
	}
	switch o := b.probeNetwork(ctx); {
	case o == nil:
		r.Detail = "host, the hosts' own"
	case b.o.Network == job.NetworkTap:
		r.Status, r.Detail, r.Cure = doctor.Warn, "tap, the slower switch: "+o.Reason, o.Remedy
	default:
		r.Status, r.Detail, r.Cure = doctor.Missing, "none: "+o.Reason, o.Remedy
	}
	return Finding{Result: r}
}

// warnOfNewHosts follows a Grow: running jobs have not tried the new hosts.
func (b *boot) warnOfNewHosts(ctx context.Context) {
	if !usesHostNetwork(b.roll.Network, b.roll.Options) {
		return
	}
	if o := b.probeNetwork(ctx); o != nil {
		b.say("%s, so jobs that run in the hosts' network may fail on a new host: drain it, or %s", o.Reason, o.Remedy)
	}
}
