package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
)

// Kinds of links that Config.Network takes, as lam boot --network has them; others but
// job.NetworkHost count as macvlan.
const (
	Vxlan = "vxlan"
	Tap   = nodelink.Tap
)

// nodeAddr is the address of the node in the namespace of a stage.
func nodeAddr() netip.Addr { return netip.AddrFrom4([4]byte{10, 76, 0, 1}) }

// link gives a pod its link, as a node does.
func (s *stage) link(ctx context.Context, pid int) {
	link := nodelink.Link{NetnsPID: pid, MAC: net.HardwareAddr{2, 0, 0, 0, 0, 1}}
	switch s.c.Network {
	case Tap: // the supervisor makes its own
	case job.NetworkHost: // it has none
	case Vxlan:
		_, err := cable()
		if err == nil {
			err = nodelink.NewVxlan(nodeAddr()).Attach(ctx, link)
		}
		s.say(result(checkVxlan, err, "attached", Missing, cureVxlan))
	default:
		parent, err := nodeLink()
		s.say(result(checkSwitch, err, "made", Missing, cureLink))
		if err != nil {
			return
		}
		s.say(result(checkLink, nodelink.NewMacvlan(parent).Attach(ctx, link), "attached", Missing, cureLink))
	}
}

// cable makes a link with an address, and an end for it.
func cable() (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "lam0"
	veth := netlink.NewVeth(attrs)
	veth.PeerName = "lam0-end"
	if err := netlink.LinkAdd(veth); err != nil {
		return nil, fmt.Errorf("veth: %w", err)
	}
	link, err := netlink.LinkByName(attrs.Name)
	if err != nil {
		return nil, fmt.Errorf("veth: %w", err)
	}
	addr := &net.IPNet{IP: nodeAddr().AsSlice(), Mask: net.CIDRMask(24, 32)}
	if err := netlink.AddrAdd(link, &netlink.Addr{IPNet: addr}); err != nil {
		return nil, fmt.Errorf("veth: %w", err)
	}
	for _, l := range []netlink.Link{link, &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Name: veth.PeerName}}} {
		if err := netlink.LinkSetUp(l); err != nil {
			return nil, fmt.Errorf("veth: %w", err)
		}
	}
	return link, nil
}

// nodeLink makes what a local cluster has: a link that all nodes attach to, and a node's
// link on it, whose name it returns.
func nodeLink() (string, error) {
	parent, err := cable()
	if err != nil {
		return "", err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.ParentIndex = "node1", parent.Attrs().Index
	if err := netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: netlink.MACVLAN_MODE_BRIDGE}); err != nil {
		return "", fmt.Errorf("macvlan: %w", err)
	}
	return attrs.Name, nil
}

// network configures the link, as a pod's supervisor does.
func (s *stage) network() {
	if s.c.Network == job.NetworkHost {
		return
	}
	cure := map[string]string{Tap: cureTap, Vxlan: cureVxlan}[s.c.Network]
	if cure == "" {
		cure = cureLink
	}
	if s.c.Network == Tap {
		tap, err := nodelink.MakeTap()
		s.say(result(checkTap, err, "made", Missing, cure))
		if err != nil {
			return
		}
		defer func() { _ = tap.Close() }()
	}
	self := job.PodAddress{IP: netip.AddrFrom4([4]byte{10, 77, 1, 1}), MAC: "02:00:00:00:00:01", Host: nodeAddr()}
	other := job.PodAddress{Pod: 1, IP: netip.AddrFrom4([4]byte{10, 77, 1, 2}), MAC: "02:00:00:00:00:02", Host: nodeAddr().Next()}
	err := nodelink.Inside(self, []job.PodAddress{self, other})
	s.say(result("network of a pod", err, "configured", Missing, cure))
}
