package scheduler

import (
	"fmt"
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

// A job keeps its addresses in another cluster, also those of the network of its own that a release gave it.
func TestJobKeepsItsAddresses(t *testing.T) {
	for first, want := range map[string]string{"host": "10.0.0.1", "tap": "10.129.0.1"} {
		p := playOn(t, first, "10.0.0.")
		p.do(Command{Submit: &Submit{Spec: testSpec(args{"n": "2"})}})
		j := *p.st.Jobs[1]
		j.Epochs = []Epoch{{Epoch: 1, Images: []PodImage{{Holders: []job.NodeID{"n1"}}}}}
		later := playOn(t, "host", "10.9.9.")
		later.do(Command{Restart: &Restart{Job: j}})
		if got := later.st.Jobs[1].Pods[0].IP.String(); got != want {
			t.Errorf("begun on %s: %s, want %s", first, got, want)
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

// The logs of releases replay to the addresses that their jobs had.
func TestReleasedLogsKeepAddresses(t *testing.T) {
	for _, c := range []struct{ nodes, asked, podRange, want string }{
		{"tap", "", "", "10.129.0.1"},
		{"tap", "auto", "", "10.129.0.1"},
		{"tap", "tap", "172.16.0.0/12", "172.17.0.1"},
		{"tap", "tap", "172.16.0.0/16", "172.16.0.1"},
		{"tap", "host", "", "10.0.0.1"},
		{"host", "", "", "10.0.0.1"},
		{"vxlan", "auto", "", "10.129.0.1"},
	} {
		p, spec := playOn(t, c.nodes, "10.0.0."), testSpec(args{"n": "4"})
		spec.OldNetwork, spec.OldPodRange = c.asked, c.podRange
		p.do(Command{Submit: &Submit{Spec: spec}})
		if got := p.st.Jobs[1].Pods[0].IP.String(); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
