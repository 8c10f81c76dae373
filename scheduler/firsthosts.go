package scheduler

import "github.com/lampause/lampause/job"

// firstHosts returns job.Spec.FirstHosts for a new job. Pods that have neither the names nor the addresses of their
// hosts do not stand for them.
func firstHosts(nodes map[job.NodeID]Node, spec *job.Spec, pods []job.PodPlacement) (all []job.NodeAddresses) {
	if !spec.InHostNetwork() && len(spec.Hostnames) == 0 {
		return nil
	}
	for _, p := range pods {
		recorded := nodes[p.Node].Addresses
		if recorded == nil {
			return nil
		}
		host := *recorded
		if spec.InHostNetwork() { // each pod looks for the services of its own host
			host.Services = nil
		}
		all = append(all, host)
	}
	return all
}
