package private

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/job"
)

// Nodes returns the hosts to boot, and the job's hosts among them. All names of this machine
// become hostname. mpirun needs a daemon there, so if it is not named it is added, without ranks.
func Nodes(named []hostfile.Entry, hostname string, isHere func(string) bool) (boot []hostfile.Entry, used []job.HostSlots) {
	here := -1
	for _, e := range named {
		switch {
		case !isHere(e.Host):
			boot = append(boot, e)
		case here < 0:
			here, e.Host, e.User = len(boot), hostname, ""
			boot = append(boot, e)
		default:
			boot[here].Slots = max(boot[here].Slots, 1) + max(e.Slots, 1)
		}
	}
	if here < 0 {
		boot = append(boot, hostfile.Entry{Host: hostname, Unscheduled: true})
	}
	for _, e := range boot {
		if !e.Unscheduled {
			used = append(used, job.HostSlots{Node: job.NodeID(e.Host), Slots: e.Slots, Spare: e.Spare})
		}
	}
	return boot, used
}

// LookupLimit bounds all calls of IsHere for one cluster together.
const LookupLimit = 10 * time.Second

// IsHere reports whether name is this machine, which is called hostname.
func IsHere(ctx context.Context, hostname, name string) bool {
	if short, _, _ := strings.Cut(hostname, "."); name == hostname || name == short || name == "localhost" {
		return true
	}
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip4", name) // ssh may know it, or says why not
	own, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(ips, func(ip net.IP) bool {
		return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
			n, ok := a.(*net.IPNet)
			return ok && n.IP.Equal(ip)
		})
	})
}

// SetSparesAside makes the last hosts spares, until there are want or one host is left for ranks.
func SetSparesAside(hosts []hostfile.Entry, want int) {
	var compute []*hostfile.Entry
	for i, e := range hosts {
		if e.Spare {
			want--
		} else if !e.Unscheduled {
			compute = append(compute, &hosts[i])
		}
	}
	for i := len(compute) - 1; i > 0 && want > 0; i, want = i-1, want-1 {
		compute[i].Spare = true
	}
}
