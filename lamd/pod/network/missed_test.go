package network

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/lamd/peer/frames"
	"github.com/lampause/lampause/test/progtest"
)

// That there is no way out is told when somebody wants to get there, not before.
func TestMissed(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		cable := netlink.NewVeth(netlink.LinkAttrs{Name: nodelink.Name})
		cable.PeerName = "other"
		if err := netlink.LinkAdd(cable); err != nil {
			t.Fatal(err)
		}
		self := job.PodAddress{IP: netip.MustParseAddr("10.9.8.1"), MAC: "02:00:00:00:00:01"}
		l := NewLink(self, []job.PodAddress{self}, false, frames.Config{}, nil)
		if err := l.Connect(nodelink.Name); err != nil {
			t.Fatal(err)
		}
		quiet, cancel := context.WithTimeout(t.Context(), calm+calm/2)
		defer cancel()
		if why := l.Missed(quiet); why != "" {
			t.Errorf("nobody wants to get out: %q", why)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		told := make(chan string)
		go func() { told <- l.Missed(ctx) }()
		for {
			if c, err := net.Dial("udp4", "192.0.2.1:53"); err == nil {
				t.Fatal(c.Close())
			}
			select {
			case why := <-told:
				if !strings.Contains(why, "has ended") {
					t.Errorf("why: %q", why)
				}
				return
			case <-time.After(calm / 4):
			}
		}
	})
}
