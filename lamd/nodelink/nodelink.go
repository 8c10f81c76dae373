// Package nodelink gives a pod its network: one link, called eth0 inside the pod, that is
// attached to the link of the node.
//
// # Who does what
//
// The pod's network namespace is owned by the supervisor's user namespace S.
// A link of the node can only be made by a process with CAP_NET_ADMIN over the
// node's network namespace *and* over the pod's. That is lamd: as root on a
// host, or in the user namespace U of a local cluster, whose capabilities hold
// in every user namespace below it, S included (user_namespaces(7)). It calls a
// PodLink. Everything inside, addresses, neighbours, limits, is done by the
// supervisor with Inside, which needs no more than being uid 0 of S.
//
// # Kinds of links
//
// A pod needs a hardware address of its own, so that address and neighbour
// entries can move together.
//
// Macvlan is for hosts on one switch that takes any hardware address, as the
// network of a local cluster does, and is as fast as the node's own link. Measured
// on a 4-core VM between pods of two nodes (8-byte TCP round trip, busy polling):
// node to node, no pods, 10.6 us; macvlan on the nodes' links 13.1 us; a bridge in
// each node with a veth per pod 16.7 us; equal bandwidth. The price: on a real link
// a pod cannot speak to its own node's address, which lampause never does. Where
// the node's link is a macvlan itself, as in a local cluster, the kernel hangs the
// pod's beside it, on the link below: macvlans do not stack. So a pod's packets pass
// as many links as its node's do.
//
// Vxlan is for everywhere else: it needs nothing but one UDP port between the hosts
// (see there).
//
// Nothing here starts goroutines. Methods are safe for concurrent use, also
// for several pods; the kernel serialises.
package nodelink

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Name is the pod's link inside the pod.
const Name = "eth0"

// Link describes the link that a pod is to have.
type Link struct {
	NetnsPID int              // a process in the pod's network namespace: its supervisor
	MAC      net.HardwareAddr // from the address book; another one in every incarnation
	MTU      int              // bytes, 0 = that of the node's link
}

// PodLink makes and removes the links of pods. All nodes of a cluster use the same
// kind.
type PodLink interface {
	// Attach gives the namespace its link, down and without an address. It may
	// be repeated: a link with the wanted MAC stays as it is, one with another
	// MAC is replaced.
	Attach(ctx context.Context, l Link) error
	// Down cuts the pod off at once; its link stays.
	Down(ctx context.Context, netnsPID int) error
	// Detach removes the link. When the namespace ends the kernel does so.
	Detach(ctx context.Context, netnsPID int) error
}

// ErrNoNamespace says that the process that stands for a pod's network
// namespace is gone.
var ErrNoNamespace = errors.New("no such network namespace")

// ParentOf returns the name of the link that holds addr: where pods of a node
// with this address hang.
//
// Expected errors: one that names the address when no link has it.
func ParentOf(addr netip.Addr) (string, error) {
	links, err := net.Interfaces()
	if err != nil {
		return "", fmt.Errorf("nodelink: list links: %w", err)
	}
	for _, l := range links {
		addrs, err := l.Addrs()
		if err != nil {
			continue // went away between the two calls
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Unmap() == addr.Unmap() {
				return l.Name, nil
			}
		}
	}
	return "", fmt.Errorf("nodelink: no link has the address %v", addr)
}

// made is what all kinds of links have in common once they are in the pod.
type made struct{}

// attach gives the namespace a link by build, unless it has the wanted one. build
// makes it there with the name, hardware address and namespace of the attributes.
func (made) attach(ctx context.Context, l Link, build func(netlink.LinkAttrs) error) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("nodelink: attach: %w", err)
	}
	return within(l.NetnsPID, "attach", func(inside *netlink.Handle, ns netns.NsHandle) error {
		old, err := inside.LinkByName(Name)
		switch {
		case err == nil && old.Attrs().HardwareAddr.String() == l.MAC.String():
			return nil
		case err == nil:
			if err := inside.LinkDel(old); err != nil {
				return fmt.Errorf("remove the previous link: %w", err)
			}
		case !missing(err):
			return err
		}
		// Not yet called eth0: the kernel looks for that name on the node, too.
		temp := fmt.Sprintf("pod%d", l.NetnsPID)
		if half, err := inside.LinkByName(temp); err == nil { // of an attempt that was cut short
			if err := inside.LinkDel(half); err != nil {
				return fmt.Errorf("remove half a link: %w", err)
			}
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr, attrs.Namespace = temp, l.MAC, netlink.NsFd(ns)
		if err := build(attrs); err != nil {
			return err
		}
		link, err := inside.LinkByName(temp)
		if err != nil {
			return err
		}
		if err := inside.LinkSetName(link, Name); err != nil {
			return fmt.Errorf("name the link %s: %w", Name, err)
		}
		return nil
	})
}

// Down implements PodLink. A pod without a link is cut off already.
//
// Expected errors: ErrNoNamespace.
func (made) Down(ctx context.Context, netnsPID int) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("nodelink: down: %w", err)
	}
	return within(netnsPID, "down", func(inside *netlink.Handle, _ netns.NsHandle) error {
		return ifPresent(inside, inside.LinkSetDown)
	})
}

// Detach implements PodLink. It is no error when the pod has no link or has ended.
func (made) Detach(ctx context.Context, netnsPID int) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("nodelink: detach: %w", err)
	}
	err := within(netnsPID, "detach", func(inside *netlink.Handle, _ netns.NsHandle) error {
		return ifPresent(inside, inside.LinkDel)
	})
	if errors.Is(err, ErrNoNamespace) {
		return nil
	}
	return err
}

// within runs f with a netlink handle in the network namespace of a process.
func within(pid int, op string, f func(*netlink.Handle, netns.NsHandle) error) error {
	ns, err := netns.GetFromPid(pid)
	if errors.Is(err, os.ErrNotExist) {
		err = ErrNoNamespace
	}
	if err != nil {
		return fmt.Errorf("nodelink: %s pod of process %d: %w", op, pid, err)
	}
	defer func() { _ = ns.Close() }()
	own, err := netns.Get()
	if err != nil {
		return fmt.Errorf("nodelink: %s pod of process %d: %w", op, pid, err)
	}
	defer func() { _ = own.Close() }()
	if ns.Equal(own) {
		return fmt.Errorf("nodelink: %s pod of process %d: that is in the network of the node itself", op, pid)
	}
	inside, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE) // other protocols need modules that are not used here
	if err != nil {
		return fmt.Errorf("nodelink: %s pod of process %d: enter: %w", op, pid, err)
	}
	defer inside.Close()
	if err := f(inside, ns); err != nil {
		return fmt.Errorf("nodelink: %s pod of process %d: %w", op, pid, err)
	}
	return nil
}

// ifPresent applies f to the pod's link unless there is none.
func ifPresent(h *netlink.Handle, f func(netlink.Link) error) error {
	link, err := h.LinkByName(Name)
	if missing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return f(link)
}

func missing(err error) bool {
	var e netlink.LinkNotFoundError
	return errors.As(err, &e)
}
