package hosts

import (
	"context"
	"os"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/mpi/fabriccheck"
	"github.com/lampause/lampause/mpi/rankenv"
)

// TryFabric is the part of Examine that sends data over RDMA. The hosts may be nodes of a cluster. A host that cannot be
// reached is only a warning.
func TryFabric(ctx context.Context, o Options) []Finding {
	b := newBoot(o)
	defer b.close()
	if missing := b.agents(ctx); len(missing) > 0 {
		f := missing[0]
		f.Check, f.Status, f.Detail = doctor.CheckFabricHosts, doctor.Warn, "not tried: "+f.Host+": "+f.Detail
		return []Finding{f}
	}
	return fabricBetween(ctx, b.hosts)
}

// fabricSettings are those that the caller's jobs would get.
func fabricSettings() []string { return rankenv.FabricSettings(os.Environ()) }

func fabricBetween(ctx context.Context, hosts []*host) (all []Finding) {
	ends := make([]fabriccheck.Host, len(hosts))
	var links []string
	for i, h := range hosts {
		links = append(links, h.facts.RDMA...)
		var lost error // after which the session must not be used
		ends[i] = fabriccheck.Host{Name: h.entry.Host, Do: func(ctx context.Context, o fabriccheck.Order) (a fabriccheck.Answer) {
			ctx, cancel := context.WithTimeout(ctx, lookMax)
			defer cancel()
			if lost == nil {
				lost = h.s.ask(ctx, doFabric, o, &a)
			}
			if lost != nil {
				a.Problem = lost.Error()
			}
			return a
		}}
	}
	var results []doctor.Result
	if len(links) == 0 || slices.ContainsFunc(links, func(link string) bool { return rankenv.FabricFor(link) == job.FabricRDMA }) {
		results = doctor.FabricBetween(ctx, ends, fabricSettings())
	}
	for _, r := range append(results, doctor.SiteFabricBetween(ctx, ends, links)...) {
		all = append(all, Finding{Result: r})
	}
	return all
}
