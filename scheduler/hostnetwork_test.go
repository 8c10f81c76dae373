package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

func playOn(t *testing.T, network, address string) *play {
	p := &play{t: t}
	for i := 1; i <= 3; i++ {
		p.do(Command{Join: &Join{Node: nodeName(i), Addr: fmt.Sprint(address, i), Boot: 1, Session: 1, Slots: 2, Network: network}})
	}
	return p
}

// A job keeps the addresses of its first hosts in another cluster, which must be able to give it its network.
func TestJobKeepsItsNetwork(t *testing.T) {
	for _, c := range []struct{ first, later, want string }{
		{"host", "host", "10.0.0.1"},
		{"host", "tap", "10.0.0.1"},
		{"host", "vxlan", "began in the hosts' network"},
		{"tap", "host", "began with network namespaces"},
	} {
		p := playOn(t, c.first, "10.0.0.")
		p.do(Command{Submit: &Submit{Spec: testSpec(args{"n": "2"})}})
		j := *p.st.Jobs[1]
		j.Epochs = []Epoch{{Epoch: 1, Images: []PodImage{{Holders: []job.NodeID{"n1"}}}}}
		later := playOn(t, c.later, "10.9.9.")
		var got string
		if refusal := later.try(Command{Restart: &Restart{Job: j}}); refusal != nil {
			got = refusal.Text
		} else {
			got = later.st.Book(later.st.Jobs[1])[0].IP.String()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("from %s to %s: %s; want %s", c.first, c.later, got, c.want)
		}
	}
}

func TestHostNetworkNeedsAddresses(t *testing.T) {
	for _, address := range []string{"127.0.0.", "fd00::"} {
		if refusal := playOn(t, "host", address).try(Command{Submit: &Submit{Spec: testSpec(args{"n": "2"})}}); refusal == nil || refusal.Exit != job.ExitConfig {
			t.Errorf("nodes at %s: %v", address, refusal)
		}
	}
}

// The command alone decides. Those of releases name no network, and replay to that of the nodes.
func TestSubmitNamesNetwork(t *testing.T) {
	for _, c := range []struct{ nodes, asked, want string }{
		{"tap", "", "own"},
		{"tap", "auto", "own"},
		{"tap", "tap", "own"},
		{"tap", "host", "host"},
		{"host", "", "host"},
		{"host", "host", "host"},
		{"host", "tap", "refused"},
		{"vxlan", "auto", "own"},
		{"vxlan", "host", "refused"},
		{"vxlan", "tap", "refused"},
		{"tap", "vxlan", "refused"},
	} {
		p, spec, got := playOn(t, c.nodes, "10.0.0."), testSpec(args{"n": "4"}), "own"
		spec.Network = c.asked
		if p.try(Command{Submit: &Submit{Spec: spec}}) != nil {
			got = "refused"
		} else if p.st.Jobs[1].Spec.InHostNetwork() {
			got = "host"
		}
		if got != c.want {
			t.Errorf("%q on %s: %s, want %s", c.asked, c.nodes, got, c.want)
		}
	}
}
