package scheduler

import "github.com/lampause/lampause/job"

// firstHosts returns job.Spec.FirstHosts for a new job. Pods that have neither the names nor the addresses of their
// hosts do not stand for them.
func firstHosts(nodes map[job.NodeID]Node, spec *job.Spec, pods []job.PodPlacement) (all []job.NodeAddresses) {
	for _, p := range pods {
		n := nodes[p.Node]
		own := hadOwnNetwork(spec, n)
		if n.Addresses == nil || own && len(spec.Hostnames) == 0 {
			return nil
		}
		host := *n.Addresses
		if !own { // each pod looks for the services of its own host
			host.Services = nil
		}
		all = append(all, host)
	}
	return all
}
