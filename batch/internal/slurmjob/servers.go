package slurmjob

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
)

// serverSetting matches the lines of "scontrol show config" that tell Slurm's commands where to connect. Its
// groups are the server, and either its host with an optional address, or its first and last port.
var serverSetting = regexp.MustCompile(`(?m)^(Slurmctld|AccountingStorage)(?:` +
	`(?:Host(?:\[\d+\])?|BackupHost|Addr) *= *([^\s(]+)(?:\((\S+)\))?|Port *= *(\d+)(?:-(\d+))?)`)

// hiddenServers returns the ports of Slurm's servers that are known by the name of one of the nodes, as on small
// clusters. Inside the job that name leads to a pod.
func hiddenServers(config string, nodes []string) map[string][]uint16 {
	hosts, ports := map[string][]string{}, map[string][]uint16{}
	for _, m := range serverSetting.FindAllStringSubmatch(config, -1) {
		server, host := m[1], cmp.Or(m[3], m[2])
		if slices.Contains(nodes, host) && !slices.Contains(hosts[server], host) {
			hosts[server] = append(hosts[server], host)
		}
		first, _ := strconv.ParseUint(m[4], 10, 16) // 0 in the line of a host
		last, _ := strconv.ParseUint(cmp.Or(m[5], m[4]), 10, 16)
		for port := max(first, 1); port <= last; port++ {
			ports[server] = append(ports[server], uint16(port))
		}
	}
	hidden := map[string][]uint16{}
	for server, all := range hosts {
		for _, host := range all {
			hidden[host] = append(hidden[host], ports[server]...)
			slices.Sort(hidden[host])
		}
	}
	return hidden
}

// Servers implements nodes.Extras.
func (s allocated) Servers(ctx context.Context) map[string][]netip.AddrPort {
	n := s.n
	config, _ := s.Config(ctx) // few sites need it, and a busy controller must not end the job
	servers := map[string][]netip.AddrPort{}
	for host, ports := range hiddenServers(config, n.view.nodes) {
		addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip4", host)
		if addrs = slices.DeleteFunc(addrs, netip.Addr.IsLoopback); len(addrs) == 0 {
			n.a.Note("Slurm's commands in the script cannot reach %s, which has no network address here: add one to slurm.conf", host)
			continue
		}
		for _, port := range ports {
			servers[host] = append(servers[host], netip.AddrPortFrom(addrs[0].Unmap(), port))
		}
	}
	return servers
}
