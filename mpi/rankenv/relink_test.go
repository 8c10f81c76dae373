package rankenv

import (
	"slices"
	"testing"
)

// The processes of a job that an early release has stored name the interface of the network namespace that it had.
func TestRelinkEarlyRelease(t *testing.T) {
	old, link := []string{"UCX_NET_DEVICES=eth0", "UCX_TCP_KEEPIDLE=inf"}, func() string { return "eno1" }
	if got := Overrule(Relink(old, link), "/bin/true", []string{"true"}); !slices.Contains(got, "UCX_NET_DEVICES=eno1") {
		t.Errorf("the program gets %q", got)
	}
	if got := Relink(old[:1], link); got != nil {
		t.Errorf("an environment that is not of a pod becomes %q", got)
	}
}
