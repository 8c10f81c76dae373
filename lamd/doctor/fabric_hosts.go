package doctor

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/lampause/lampause/mpi/fabriccheck"
)

// CheckFabricHosts is the check of FabricBetween.
const CheckFabricHosts = "RDMA between hosts"

const cureFabricHosts = "--fabric rdma would fall back to TCP between these hosts. Their ports must be in one network and partition: " +
	"choose them with LAM_FABRIC_DEVICE and LAM_FABRIC_PKEY. For RoCE, also check the GID and LAM_FABRIC_TRAFFIC_CLASS"

// FabricBetween sends data over RDMA between each host and the next. It returns a warning for each pair that fails,
// or else one result; none if no host has a device.
func FabricBetween(ctx context.Context, hosts []fabriccheck.Host, settings []string) []Result {
	if len(hosts) < 2 {
		return nil
	}
	pairs := tryPairs(hosts, func(p *fabriccheck.Pair) { p.TryVerbs(ctx, settings) })
	if !slices.ContainsFunc(pairs, func(p fabriccheck.Pair) bool { return !p.Last[0].Absent || !p.Last[1].Absent }) {
		return nil
	}
	return reportPairs(pairs, Result{Check: CheckFabricHosts, Cure: cureFabricHosts})
}

// tryPairs has each host try something with the next.
func tryPairs(hosts []fabriccheck.Host, try func(*fabriccheck.Pair)) []fabriccheck.Pair {
	pairs := make([]fabriccheck.Pair, len(hosts)-1)
	for first := range 2 { // a host has one end at a time
		var wg sync.WaitGroup
		for i := first; i < len(pairs); i += 2 {
			pairs[i].Hosts = [2]fabriccheck.Host(hosts[i:])
			wg.Go(func() { try(&pairs[i]) })
		}
		wg.Wait()
	}
	return pairs
}

// reportPairs returns a warning with the check and cure of r for each pair that has failed, or else one result.
func reportPairs(pairs []fabriccheck.Pair, r Result) (all []Result) {
	for _, p := range pairs {
		if p.Failed() {
			all = append(all, Result{Check: r.Check, Status: Warn, Detail: p.Describe(), Cure: r.Cure})
		}
	}
	if len(all) > 0 {
		return all
	}
	detail := fmt.Sprintf("%s and %s exchange data", pairs[0].Hosts[0].Name, pairs[0].Hosts[1].Name)
	if len(pairs) > 1 {
		detail = fmt.Sprintf("each of %d hosts exchanges data with the next", len(pairs)+1)
	}
	return []Result{{Check: r.Check, Status: OK, Detail: detail}}
}
