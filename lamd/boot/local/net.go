package local

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/lamd/gate"
)

// The network of a local cluster is one link of the holder, the switch: every
// node's link is a macvlan in bridge mode on it. A packet goes from one such link straight to the
// other, through one receive queue. Measured on a 4-core VM between ranks on
// two nodes, 8-byte messages of MPICH in half a round trip: 5.0 us, as over the
// loopback link (4.9 us); with a bridge and a veth per node 6.9 us.
//
// The switch is a veth whose other end has no use, since kernels without the
// dummy driver are common.

// makeSwitch makes the switch in this process's network namespace.
func makeSwitch(mtu int) error {
	// Without IPv6 the links send nothing on their own.
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/default/disable_ipv6", []byte("1"), 0)
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = switchName, mtu
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerMTU = switchName+"-end", uint32(mtu)
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("add link %s: %w", switchName, err)
	}
	for _, name := range []string{"lo", veth.PeerName, switchName} {
		if err := linkUp(name); err != nil {
			return err
		}
	}
	return nil
}

// nodeMAC is the hardware address of node i. It is the same after every boot
// of the node, so that no neighbour holds a stale one.
func nodeMAC(i int) net.HardwareAddr {
	return net.HardwareAddr{0x02, 0x4c, 0x41, 0x4d, byte((i + 1) >> 8), byte(i + 1)}
}

// addNodeLink makes the link of node i: still down and called eth0, in the
// network namespace of process pid. It goes with that namespace.
func addNodeLink(i, pid, mtu int) error {
	parent, err := netlink.LinkByName(switchName)
	if err != nil {
		return fmt.Errorf("find link %s: %w", switchName, err)
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.ParentIndex = nodeLinkName, mtu, parent.Attrs().Index
	attrs.HardwareAddr, attrs.Namespace = nodeMAC(i), netlink.NsPid(pid)
	if err := netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: netlink.MACVLAN_MODE_BRIDGE}); err != nil {
		return fmt.Errorf("add link of node %d: %w", i+1, err)
	}
	return nil
}

// removeLinks removes the links of one network namespace. The gate, which has the other
// end of the way out, lets go of the namespace then.
func removeLinks(namespace *os.File) error {
	return errors.Join(atLink(namespace, nodeLinkName, (*netlink.Handle).LinkDel), atLink(namespace, gate.WayOut, (*netlink.Handle).LinkDel))
}

// atLink applies f to a link of a node in its network namespace, if there is one.
func atLink(namespace *os.File, name string, f func(*netlink.Handle, netlink.Link) error) error {
	// This path also works with the host's /proc.
	here, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return fmt.Errorf("own network namespace: %w", err)
	}
	defer func() { _ = here.Close() }() // read only
	h, err := routesOf(netns.NsHandle(namespace.Fd()), netns.NsHandle(here.Fd()))
	if err != nil {
		return fmt.Errorf("enter network namespace: %w", err)
	}
	defer h.Close()
	link, err := h.LinkByName(name)
	if err != nil {
		return ignoreMissing(fmt.Errorf("find link %s: %w", name, err))
	}
	if err := f(h, link); err != nil {
		return fmt.Errorf("link %s: %w", name, err)
	}
	return nil
}

// routesOf is netlink.NewHandleAtFrom for links and routes only: the other protocols
// that it opens need modules that a small system does not have.
func routesOf(there, here netns.NsHandle) (h *netlink.Handle, err error) {
	runtime.LockOSThread()
	if err = netns.Set(there); err == nil {
		h, err = netlink.NewHandle(unix.NETLINK_ROUTE)
		if back := netns.Set(here); back != nil {
			return nil, errors.Join(err, back) // no other goroutine may use this thread
		}
	}
	runtime.UnlockOSThread()
	return h, err
}

func ignoreMissing(err error) error {
	var missing netlink.LinkNotFoundError
	if errors.As(err, &missing) {
		return nil
	}
	return err
}

// askingMost is how many nodes may find each other by ARP, as hosts do. All network namespaces
// of a machine share one table of neighbours, which as a rule takes 1,024 (gc_thresh3, arp(7)),
// and every node talks to every other one. Permanent entries do not count there.
const askingMost = 16

// known returns the addresses that the nodes of a cluster of n have permanent entries for.
func known(subnet netip.Prefix, n int) []netip.Addr {
	if n <= askingMost {
		return nil
	}
	all := make([]netip.Addr, n)
	for i := range all {
		all[i] = address(subnet, i)
	}
	return all
}

// configureNodeNet brings up lo and eth0 inside a node.
func configureNodeNet(addr netip.Prefix, known []netip.Addr) error {
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/all/disable_ipv6", []byte("1"), 0)
	if err := linkUp("lo"); err != nil {
		return err
	}
	link, err := netlink.LinkByName(nodeLinkName)
	if err != nil {
		return fmt.Errorf("find link %s: %w", nodeLinkName, err)
	}
	ip := &net.IPNet{IP: addr.Addr().AsSlice(), Mask: net.CIDRMask(addr.Bits(), addr.Addr().BitLen())}
	if err := netlink.AddrAdd(link, &netlink.Addr{IPNet: ip}); err != nil {
		return fmt.Errorf("address %v on %s: %w", addr, nodeLinkName, err)
	}
	if err := linkUp(nodeLinkName); err != nil {
		return err
	}
	groups := &net.IPNet{IP: net.IPv4(224, 0, 0, 0), Mask: net.CIDRMask(4, 32)} // a node without a gate has no default route
	if err := netlink.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: groups}); err != nil {
		return fmt.Errorf("route of multicasts on %s: %w", nodeLinkName, err)
	}
	for i, a := range known {
		n := netlink.Neigh{LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, IP: a.AsSlice(), HardwareAddr: nodeMAC(i)}
		if err := netlink.NeighSet(&n); err != nil {
			return fmt.Errorf("neighbour %v: %w", a, err)
		}
	}
	return nil
}

// openGate lets a node reach what its machine does.
func openGate(self netip.Addr) error {
	link, err := gate.MakeWayOut(self)
	if err != nil {
		return err
	}
	out := os.NewFile(fdNodeGate, "gate")
	return errors.Join(gate.Open(out, link, self), out.Close()) // the holder keeps it open
}

func linkUp(name string) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("find link %s: %w", name, err)
	}
	if err := netlink.LinkSetUp(link); err != nil {
		return fmt.Errorf("link %s up: %w", name, err)
	}
	return nil
}
