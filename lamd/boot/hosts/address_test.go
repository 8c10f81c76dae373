package hosts

import (
	"net/netip"
	"strings"
	"testing"
)

// hostsOf reads a host per line: its links as NAME=PREFIX/MBITS.
func hostsOf(t *testing.T, text string) (out []Facts) {
	t.Helper()
	for line := range strings.Lines(text) {
		var f Facts
		for _, w := range strings.Fields(line) {
			name, rest, _ := strings.Cut(w, "=")
			prefix, speed, _ := strings.Cut(rest, "@")
			l := Link{Name: name, Prefix: netip.MustParsePrefix(prefix)}
			for _, d := range speed {
				l.Mbits = 10*l.Mbits + int(d-'0')
			}
			f.Links = append(f.Links, l)
		}
		out = append(out, f)
	}
	return out
}

func TestNetworks(t *testing.T) {
	for name, c := range map[string]struct {
		hosts string
		named string // addresses that the names lead to
		only  string
		want  string // the first address of each network, in order
	}{
		"one network": {
			hosts: "eth0=10.0.0.1/24\neth0=10.0.0.2/24", want: "10.0.0.1",
		},
		"the fast one first, though names lead to the other": {
			hosts: "eth0=192.168.0.1/24@1000 ib0=10.1.0.1/16@100000\neth0=192.168.0.2/24@1000 ib0=10.1.0.2/16@100000",
			named: "192.168.0.1 192.168.0.2", want: "10.1.0.1 192.168.0.1",
		},
		"as fast as its slowest link": {
			hosts: "a=10.0.0.1/24@10000 b=10.1.0.1/24@25000\na=10.0.0.2/24@10000 b=10.1.0.2/24@1000", want: "10.0.0.1 10.1.0.1",
		},
		"names decide between equals": {
			hosts: "a=10.0.0.1/24 b=10.1.0.1/24\na=10.0.0.2/24 b=10.1.0.2/24", named: "10.1.0.1 10.1.0.2", want: "10.1.0.1 10.0.0.1",
		},
		"one host has no link to the fast one": {
			hosts: "eth0=10.0.0.1/24@1000 ib0=10.1.0.1/16@100000\neth0=10.0.0.2/24@1000", want: "10.0.0.1",
		},
		"bridges of containers have the same address everywhere": {
			hosts: "eth0=10.0.0.1/24 docker0=172.17.0.1/16\neth0=10.0.0.2/24 docker0=172.17.0.1/16", want: "10.0.0.1",
		},
		"behind routers": {
			hosts: "eth0=10.1.0.5/24\neth0=10.2.0.5/24", named: "10.1.0.5 10.2.0.5", want: "10.1.0.5",
		},
		"names that lead to the loopback link": {
			hosts: "eth0=10.1.0.5/24\neth0=10.2.0.5/24", named: "127.0.1.1 10.2.0.5",
		},
		"as told": {
			hosts: "a=10.0.0.1/24@10000 b=10.1.0.1/24\na=10.0.0.2/24@10000 b=10.1.0.2/24", only: "10.1.0.0/16", want: "10.1.0.1",
		},
		"two links in one network": {
			hosts: "a=10.0.0.1/24 b=10.0.0.9/24\na=10.0.0.2/24", want: "10.0.0.1",
		},
		"no address given by anybody": {
			hosts: "a=169.254.0.1/16 b=fe80::1/64\na=169.254.0.2/16 b=fe80::2/64",
		},
	} {
		var named []netip.Addr
		for _, a := range strings.Fields(c.named) {
			named = append(named, netip.MustParseAddr(a))
		}
		var only netip.Prefix
		if c.only != "" {
			only = netip.MustParsePrefix(c.only)
		}
		var got []string
		for _, n := range networks(hostsOf(t, c.hosts), named, only) {
			if len(n.addrs) != strings.Count(c.hosts, "\n")+1 {
				t.Errorf("%s: %s has %v", name, n.name, n.addrs)
			}
			got = append(got, n.addrs[0].String())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", name, got, c.want)
		}
	}
}
