package hosts

import "testing"

func TestOnlyTheSwitchNeedsTun(t *testing.T) {
	for name, c := range map[string]struct {
		options Options
		noTap   string
		want    string
	}{
		"default":             {Options{}, "", "tap"},
		"default without tun": {Options{}, "permission denied", "host"},
		"batch without tun":   {Options{Network: "tap", Daemon: []string{PreferHostNetwork}}, "permission denied", "host"},
		"switch without tun":  {Options{Network: "tap"}, "permission denied", "tap"}, // which tappable refuses
	} {
		b := &boot{o: c.options, hosts: []*host{{}, {}}}
		b.hosts[0].facts.UID, b.hosts[1].facts.NoTap = 1000, c.noTap
		if b.settleNetwork(); b.o.Network != c.want {
			t.Errorf("%s: network %s, want %s", name, b.o.Network, c.want)
		}
	}
}
