package network

import (
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/lamd/peer/frames"
	"github.com/lampause/lampause/test/progtest"
)

// A link that was cut and connected again knows where the others have moved.
func TestLink(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		cable := netlink.NewVeth(netlink.LinkAttrs{Name: nodelink.Name})
		cable.PeerName = "other"
		if err := netlink.LinkAdd(cable); err != nil {
			t.Fatal(err)
		}
		address := func(pod job.PodIndex, last byte) job.PodAddress {
			mac := net.HardwareAddr{2, 0, 0, 0, byte(pod), last}
			return job.PodAddress{Pod: pod, IP: netip.AddrFrom4([4]byte{10, 9, 8, byte(10 + pod)}), MAC: mac.String()}
		}
		self, before, after := address(0, 1), address(1, 1), address(1, 2)
		want := func(when string, up bool, other string) {
			t.Helper()
			link, err := netlink.LinkByName(nodelink.Name)
			if err != nil {
				t.Fatal(err)
			}
			near, err := netlink.NeighList(link.Attrs().Index, netlink.FAMILY_V4)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			for _, n := range near {
				if n.IP.Equal(before.IP.AsSlice()) {
					got = n.HardwareAddr.String()
				}
			}
			if isUp := link.Attrs().Flags&net.FlagUp != 0; isUp != up || got != other {
				t.Errorf("%s: up %v, the other pod is at %q; want %v, %q", when, isUp, got, up, other)
			}
		}
		do := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		l := NewLink(self, []job.PodAddress{self, before}, false, frames.Config{}, nil)
		if err := l.Connect("eth7"); err == nil {
			t.Error("connected a link that is not the pod's")
		}
		do(l.Connect(nodelink.Name))
		want("connected", true, before.MAC)
		do(l.Move([]job.PodAddress{self, after}))
		want("moved", true, after.MAC)
		do(l.Cut())
		want("cut", false, "")
		do(l.Move(nil))
		do(l.Connect(nodelink.Name))
		want("connected again", true, after.MAC)
	})
}
