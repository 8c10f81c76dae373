package scheduler

import (
	"net/netip"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Values of Node.Network.
const (
	hostNetwork = job.NetworkHost // pods have no network namespaces
	tapNetwork  = job.NetworkTap  // they have; but as with hostNetwork, the daemons connect supervisors
)

// hostAddresses returns job.Spec.HostAddresses for a new job. Unless the job names a network, it gets that of its nodes.
func hostAddresses(s *State, spec *job.Spec, pods []job.PodPlacement) (all []netip.Addr, _ *apierror.Error) {
	for _, p := range pods {
		n := s.Nodes[p.Node]
		if named := spec.Network == hostNetwork || spec.Network == tapNetwork; named && n.Network != spec.Network && n.Network != tapNetwork {
			return nil, refuse(apierror.NoRoom, job.ExitConfig, "%s %s: these nodes offer only the network %s; choose auto",
				job.Label{Batch: spec.BatchJob}.Either("--network", "--lam-network"), spec.Network, n.Network)
		}
		if n.Network != hostNetwork && spec.Network != hostNetwork {
			return nil, nil
		}
		a, _ := netip.ParseAddr(n.Addr) // else it is not IPv4
		if !a.Is4() || a.IsLoopback() || slices.Contains(all, a) {
			return nil, refuse(apierror.NoRoom, job.ExitConfig,
				"in the hosts' network each node of a job needs an IPv4 address of its own outside the loopback, and %s has %s", n.ID, n.Addr)
		}
		all = append(all, a)
	}
	return all, nil
}

// fitsNetwork refuses to restart a job in a cluster whose network it cannot have.
func fitsNetwork(s *State, j *Job) *apierror.Error {
	for _, n := range s.AliveNodes() {
		switch {
		case !j.Spec.InHostNetwork() && n.Network == hostNetwork:
			return refuse(apierror.NoRoom, job.ExitConfig,
				"the job began with network namespaces, and this cluster has none: restart it on nodes that allow them and /dev/net/tun, or start it afresh")
		case j.Spec.InHostNetwork() && n.Network != hostNetwork && n.Network != tapNetwork:
			return refuse(apierror.NoRoom, job.ExitConfig, "the job began in the hosts' network: restart it in a cluster of lam boot --network host")
		}
	}
	return nil
}
