package job

import "testing"

func TestPodRange(t *testing.T) {
	for _, c := range []struct {
		r    PodRange
		id   ID
		pod  PodIndex
		want string
	}{
		{"", 1, 0, "10.129.0.1"},
		{"", 64, 250, "10.128.1.1"},
		{"172.21.3.4/14", 7, 1, "172.23.0.2"},
		{"192.168.0.0/16", 9, 249, "192.168.0.250"},
		{"10.0.0.0/8", 511, 0, "10.255.0.1"},
	} {
		if got := c.r.Addr(c.id, c.pod); c.r.Validate() != nil || got.String() != c.want {
			t.Errorf("%+v: %v, %v", c, got, c.r.Validate())
		}
	}
	for _, r := range []PodRange{"10.1.0.0", "10.1.0.0/17", "10.0.0.0/7", "fd00::/16", "127.0.0.0/8", "224.0.0.0/8", "0.1.0.0/16"} {
		if r.Validate() == nil {
			t.Errorf("%s is accepted", r)
		}
	}
}
