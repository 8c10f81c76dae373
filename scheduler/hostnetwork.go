package scheduler

import (
	"cmp"
	"net/netip"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// hadOwnNetwork reports whether a job that is submitted in the log of a release up to 0.5 got a network of its own.
func hadOwnNetwork(spec *job.Spec, n Node) bool {
	return n.Network != job.NetworkHost && spec.OldNetwork != job.NetworkHost
}

// choosePodAddress returns the virtual address of a new job's pod: that of its first host, or the one that its images have
// from a network of its own.
func choosePodAddress(spec *job.Spec, id job.ID, pod job.PodIndex, n Node) (netip.Addr, *apierror.Error) {
	if hadOwnNetwork(spec, n) {
		all, err := netip.ParsePrefix(cmp.Or(spec.OldPodRange, "10.128.0.0/10"))
		if err != nil || !all.Addr().Is4() || all.Bits() > 16 {
			return netip.Addr{}, refuse(apierror.Malformed, job.ExitUsage, "pod range %q: not an IPv4 network", spec.OldPodRange)
		}
		first, networks := all.Masked().Addr().As4(), job.ID(1)<<(16-all.Bits())
		return netip.AddrFrom4([4]byte{first[0], first[1] + byte(id%networks), byte(pod / 250), byte(pod%250 + 1)}), nil //nolint:gosec // a /16 for each job
	}
	a, _ := netip.ParseAddr(n.Addr) // else it is not IPv4
	if !a.Is4() || a.IsLoopback() {
		return a, refuse(apierror.NoRoom, job.ExitConfig, "each node of a job needs an IPv4 address outside the loopback, and %s has %s", n.ID, n.Addr)
	}
	return a, nil
}
