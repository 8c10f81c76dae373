package lamd

import "testing"

func TestDeprecatedPorts(t *testing.T) {
	var cfg Config
	got := [3]int{cfg.port(GossipPort), cfg.port(RaftPort), cfg.port(HTTPPort)}
	if want := [3]int{7946, 7947, 7948}; got != want {
		t.Errorf("default ports %v, want %v", got, want)
	}
}
