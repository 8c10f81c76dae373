package nodelink

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// VxlanPort is the UDP port over which the hosts carry the packets of pods.
const VxlanPort = 7949

// vxlanHeader is what a VXLAN adds to a packet, in bytes: IP, UDP, VXLAN and
// the inner Ethernet header (RFC 7348, 5).
const (
	vxlanHeader4 = 20 + 8 + 8 + 14
	vxlanHeader6 = 40 + 8 + 8 + 14
)

// Vxlan is a PodLink of VXLAN links: the packets of pods travel in UDP between the
// addresses of their hosts, over whatever network passes that.
//
// lamd makes the link on the node and moves it into the pod. The kernel keeps its UDP
// socket on the node's side, for as long as the link lives, and the link dies with the
// pod's network namespace: nothing of a pod stays on the node, however it ends.
//
// Every build of a pod has a network identifier (VNI) of its own, the last three bytes of
// its hardware address. So pods of one node reach each other, which two links with the same
// VNI could not, and what a stale pod sends reaches no pod. Nothing is learnt or flooded: a
// pod sends only to the pods that Inside and Neighbours name, at the hosts in the address
// book.
//
// UDP checksums are on: the sender computes them from the inner ones, and the receiver
// then need not look at those.
//
// Measured between two hosts (network namespaces with veth links, a busy VM with 2 cores,
// 18 turns of host and VXLAN), the fastest tenth of messages, busy polling, one way:
// 8 bytes 8.9 us by TCP of the hosts and 10.9 us by VXLAN (1.22), 64 KB 31 us and 37 us
// (1.2). A stream had 0.8 of the host's bandwidth, give or take 0.2, with and without UDP
// checksums. The 2 us are what a real network will see, too.
//
// Senders on this port are not authenticated: on a network where outsiders can send, a
// firewall has to keep them from it.
type Vxlan struct {
	made
	addr netip.Addr
}

var _ PodLink = (*Vxlan)(nil)

// NewVxlan returns a PodLink over the network of the node with that address.
func NewVxlan(addr netip.Addr) *Vxlan { return &Vxlan{addr: addr.Unmap()} }

// Attach implements PodLink.
//
// Expected errors: ErrNoNamespace; those of the kernel, among them EPERM
// without CAP_NET_ADMIN over both namespaces and EOPNOTSUPP without vxlan.
func (v *Vxlan) Attach(ctx context.Context, l Link) error {
	return v.attach(ctx, l, func(attrs netlink.LinkAttrs) error {
		attrs.MTU = l.MTU
		if l.MTU == 0 {
			var err error
			if attrs.MTU, err = v.mtu(); err != nil {
				return err
			}
		}
		err := v.add(attrs)
		switch {
		case errors.Is(err, unix.EOPNOTSUPP):
			return fmt.Errorf("add vxlan: %w: root: modprobe vxlan", err)
		case errors.Is(err, unix.EADDRINUSE):
			return fmt.Errorf("add vxlan: UDP port %d is taken by another program: %w", VxlanPort, err)
		case err != nil:
			return fmt.Errorf("add vxlan at %v: %w", v.addr, err)
		}
		return nil
	})
}

// localBypass is IFLA_VXLAN_LOCALBYPASS (linux/if_link.h).
const localBypass = 31

// add makes the link.
//
// netlink.Vxlan cannot ask that packets for the same host go through UDP like all others.
// The kernel would hand them over directly, with the sender's route still on them, and the
// pod that gets them would drop them. Kernels before 6.5 do not know the attribute and
// ignore it (VxlanApart).
func (v *Vxlan) add(attrs netlink.LinkAttrs) error {
	local := nl.NewRtAttr(nl.IFLA_VXLAN_LOCAL, v.addr.AsSlice())
	if v.addr.Is6() {
		local = nl.NewRtAttr(nl.IFLA_VXLAN_LOCAL6, v.addr.AsSlice())
	}
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(nl.IFLA_INFO_KIND, nl.NonZeroTerminated("vxlan"))
	data := info.AddRtAttr(nl.IFLA_INFO_DATA, nil)
	data.AddChild(local)
	data.AddRtAttr(nl.IFLA_VXLAN_ID, nl.Uint32Attr(uint32(vni(attrs.HardwareAddr))))
	data.AddRtAttr(nl.IFLA_VXLAN_PORT, binary.BigEndian.AppendUint16(nil, VxlanPort))
	data.AddRtAttr(nl.IFLA_VXLAN_LEARNING, nl.Uint8Attr(0))
	data.AddRtAttr(nl.IFLA_VXLAN_UDP_CSUM, nl.Uint8Attr(1))
	data.AddRtAttr(localBypass, nl.Uint8Attr(0))

	req := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	req.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	req.AddData(nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(attrs.Name)))
	req.AddData(nl.NewRtAttr(unix.IFLA_ADDRESS, attrs.HardwareAddr))
	req.AddData(nl.NewRtAttr(unix.IFLA_MTU, nl.Uint32Attr(uint32(attrs.MTU))))
	req.AddData(nl.NewRtAttr(unix.IFLA_NET_NS_FD, nl.Uint32Attr(uint32(attrs.Namespace.(netlink.NsFd)))))
	req.AddData(info)
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// VxlanApart reports whether pods on one node do not reach each other over VXLAN: with
// that kernel release, as uname(2) has it.
func VxlanApart(release string) bool { return kernel.Older(release, "6.5") }

// mtu returns how large a packet of a pod may be. The address of a host that has
// several ways out may be on lo: then the smallest of them counts.
func (v *Vxlan) mtu() (int, error) {
	name, err := ParentOf(v.addr)
	if err != nil {
		return 0, err
	}
	links, err := net.Interfaces()
	if err != nil {
		return 0, fmt.Errorf("list links: %w", err)
	}
	least := 0
	for _, l := range links {
		way := l.Name == name
		if name == "lo" {
			way = l.Flags&net.FlagUp != 0 && l.Flags&net.FlagLoopback == 0
		}
		if way && (least == 0 || l.MTU < least) {
			least = l.MTU
		}
	}
	header := vxlanHeader4
	if v.addr.Is6() {
		header = vxlanHeader6
	}
	if least <= header {
		return 0, fmt.Errorf("no link that carries packets from %v", v.addr)
	}
	return least - header, nil
}

// vni returns the network identifier of the pod with a hardware address.
func vni(mac net.HardwareAddr) int {
	if len(mac) < 3 {
		return 0
	}
	b := mac[len(mac)-3:]
	return int(b[0])<<16 | int(b[1])<<8 | int(b[2])
}

// forward makes the forwarding entries of a VXLAN, which say at which host every other
// pod is, and removes those of pods that are not in book. Other links need none.
func forward(link netlink.Link, self job.PodAddress, book []job.PodAddress) error {
	if link.Type() != "vxlan" {
		return nil
	}
	wanted := make(map[string]bool, len(book))
	for _, p := range book {
		if p.Pod == self.Pod || !p.Host.IsValid() { // a pod without a host is being moved
			continue
		}
		mac, err := net.ParseMAC(p.MAC)
		if err != nil {
			return fmt.Errorf("nodelink: pod %d: %w", p.Pod, err)
		}
		err = netlink.NeighSet(&netlink.Neigh{
			LinkIndex: link.Attrs().Index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT,
			HardwareAddr: mac, IP: p.Host.Unmap().AsSlice(), VNI: vni(mac),
		})
		if err != nil {
			return fmt.Errorf("nodelink: %v is at host %v: %w", mac, p.Host, err)
		}
		wanted[mac.String()] = true
	}
	have, err := netlink.NeighList(link.Attrs().Index, unix.AF_BRIDGE)
	if err != nil {
		return fmt.Errorf("nodelink: forwarding entries: %w", err)
	}
	for _, n := range have {
		if wanted[n.HardwareAddr.String()] {
			continue
		}
		n.Family, n.Flags = unix.AF_BRIDGE, netlink.NTF_SELF
		if err := netlink.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("nodelink: forget the host of %v: %w", n.HardwareAddr, err)
		}
	}
	return nil
}
