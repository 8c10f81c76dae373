package netnames

import (
	"net/netip"
	"slices"

	"github.com/lampause/lampause/job"
)

// Redirects lead the addresses of a job's first hosts to its pods, if these have network namespaces.
type Redirects struct {
	Table
	Services map[netip.Addr][]uint16 // by the primary address of a pod: ports that stay with its first host
}

// NewRedirects has the arguments of NewTable. It returns nil without hosts.
func NewRedirects(self job.PodAddress, book []job.PodAddress, hosts []job.NodeAddresses) *Redirects {
	if len(hosts) == 0 {
		return nil
	}
	r := &Redirects{Table: NewTable(self, book, hosts), Services: map[netip.Addr][]uint16{}}
	for _, p := range book {
		if int(p.Pod) < len(hosts) {
			r.Services[p.IP] = hosts[p.Pod].Services
		}
	}
	return r
}

// Replace returns the address that bind(2) or connect(2) takes in the place of at.
func (r *Redirects) Replace(at netip.AddrPort, connects bool) netip.AddrPort {
	const firstUnprivileged = 1024
	pod := r.PodOf(at.Addr())
	if connects && (at.Port() < firstUnprivileged || slices.Contains(r.Services[pod], at.Port())) {
		return at
	}
	return netip.AddrPortFrom(pod, at.Port())
}
