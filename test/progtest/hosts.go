package progtest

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
)

// hostLink is named as on real hosts, and unlike the link of a pod.
const hostLink = "eno1"

// Host is a network namespace that stands for a host: one link with an address.
type Host struct {
	Addr netip.Addr
	ns   netns.NsHandle
}

// NewHosts makes n hosts with links of 1500 bytes. The caller's own network namespace,
// which must be dedicated to this, joins them: as their switch or, routed, as the router
// between their networks. They disappear with the process.
//
// Precondition: CAP_SYS_ADMIN and CAP_NET_ADMIN, as in InNamespace.
func NewHosts(n int, routed bool) ([]*Host, error) {
	const bridge = "switch"
	if routed {
		if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0); err != nil {
			return nil, err
		}
	} else if err := add(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridge}}); err != nil {
		return nil, err
	}
	var out []*Host
	for i := range n {
		ns, err := newNamespace()
		if err != nil {
			return nil, err
		}
		h := &Host{Addr: netip.AddrFrom4([4]byte{192, 168, 7, byte(10 + i)}), ns: ns}
		if routed {
			h.Addr = netip.AddrFrom4([4]byte{192, 168, byte(10 + i), 2})
		}
		out = append(out, h)
		cable := netlink.NewVeth(netlink.LinkAttrs{Name: fmt.Sprint("port", i), MTU: 1500})
		cable.PeerName, cable.PeerNamespace = hostLink, netlink.NsFd(ns)
		if err := add(cable); err != nil {
			return nil, err
		}
		gateway := h.Addr.Prev()
		if routed {
			err = address(cable, gateway)
		} else {
			err = enslave(cable, bridge)
		}
		if err == nil {
			err = h.Do(func() error { return plugIn(h.Addr, gateway, routed) })
		}
		if err != nil {
			return nil, fmt.Errorf("host %d: %w", i, err)
		}
	}
	return out, nil
}

func add(l netlink.Link) error {
	if err := netlink.LinkAdd(l); err != nil {
		return fmt.Errorf("add %s: %w", l.Attrs().Name, err)
	}
	return netlink.LinkSetUp(l)
}

func enslave(l netlink.Link, bridge string) error {
	master, err := netlink.LinkByName(bridge)
	if err != nil {
		return err
	}
	return netlink.LinkSetMaster(l, master)
}

func address(l netlink.Link, a netip.Addr) error {
	return netlink.AddrAdd(l, &netlink.Addr{IPNet: &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(24, 32)}})
}

// plugIn sets up the links of the host that the caller is in.
func plugIn(a, gateway netip.Addr, routed bool) error {
	for _, name := range []string{"lo", hostLink} {
		l, err := netlink.LinkByName(name)
		if err == nil && name == hostLink {
			err = address(l, a)
		}
		if err == nil {
			err = netlink.LinkSetUp(l)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if !routed {
		return nil
	}
	return netlink.RouteAdd(&netlink.Route{Gw: gateway.AsSlice()})
}

// newNamespace makes a network namespace; the caller stays where it is.
func newNamespace() (ns netns.NsHandle, err error) {
	err = returning(func() error {
		ns, err = netns.New()
		return err
	})
	return ns, err
}

// Do runs f in the network namespace of the host.
func (h *Host) Do(f func() error) error {
	return returning(func() error { return errors.Join(netns.Set(h.ns), f()) })
}

// returning runs f, which may go to another network namespace, and comes back. The
// thread must not end: programs that it started may end with it.
func returning(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	here, err := netns.Get()
	if err != nil {
		return err
	}
	defer func() { _ = here.Close() }()
	err = f()
	if back := netns.Set(here); back != nil {
		panic(back) // nobody else may use this thread
	}
	return err
}

// Block makes the host drop what it sends to a UDP port, as a firewall does, or lets
// it pass again.
func (h *Host) Block(port uint16, block bool) error {
	return h.Do(func() error {
		r := netlink.NewRule()
		r.Priority, r.Family, r.IPProto, r.Type = 1, unix.AF_INET, unix.IPPROTO_UDP, unix.RTN_BLACKHOLE
		r.Dport = netlink.NewRulePortRange(port, port)
		if block {
			// The address of a host itself is looked up first, by a rule that was there before.
			return netlink.RuleAdd(r)
		}
		return netlink.RuleDel(r)
	})
}
