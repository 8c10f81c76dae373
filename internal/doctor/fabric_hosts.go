package doctor

import (
	"context"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/fabriccheck"
)

// CheckFabricHosts is the check of FabricBetween.
const CheckFabricHosts = "RDMA between hosts"

const cureFabricHosts = "--fabric rdma would fall back to TCP between these hosts. Their ports must be in one network and partition: " +
	"choose them with LAM_FABRIC_DEVICE and LAM_FABRIC_PKEY. For RoCE, also check the GID and LAM_FABRIC_TRAFFIC_CLASS"

// NewFabricEnd returns this host's end of FabricBetween. lampause's own verbs code is tried from a network namespace of its
// own, as ranks may have one.
func NewFabricEnd() fabriccheck.End {
	return fabriccheck.End{Isolation: inUserNamespace(unix.CLONE_NEWNET, os.Geteuid(), os.Getegid())}
}

// FabricBetween sends data over RDMA between each host and the next. It returns a warning for each pair that fails,
// or else one result; none if no host has a device.
func FabricBetween(ctx context.Context, hosts []fabriccheck.Host, settings []string) []Result {
	if len(hosts) < 2 {
		return nil
	}
	pairs := make([]fabriccheck.Pair, len(hosts)-1)
	for first := range 2 { // a host has one end at a time
		var wg sync.WaitGroup
		for i := first; i < len(pairs); i += 2 {
			pairs[i].Hosts = [2]fabriccheck.Host(hosts[i:])
			wg.Go(func() { pairs[i].TryVerbs(ctx, settings) })
		}
		wg.Wait()
	}
	var all []Result
	absent := true
	for _, p := range pairs {
		absent = absent && p.Last[0].Absent && p.Last[1].Absent
		if p.Failed() {
			all = append(all, Result{Check: CheckFabricHosts, Status: Warn, Detail: p.Describe(), Cure: cureFabricHosts})
		}
	}
	switch {
	case absent:
		return nil
	case len(all) > 0:
		return all
	}
	detail := fmt.Sprintf("%s and %s exchange data", hosts[0].Name, hosts[1].Name)
	if len(hosts) > 2 {
		detail = fmt.Sprintf("each of %d hosts exchanges data with the next", len(hosts))
	}
	return []Result{{Check: CheckFabricHosts, Status: OK, Detail: detail}}
}
