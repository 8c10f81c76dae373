package trial

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// network is what sockets need of the job's network namespace in order to be recreated in another.
type network struct {
	Links     []string
	Addresses []net.IP
	Settings  map[string][]byte // by path
}

// networkFor describes the caller's network; nil if m has no sockets other than unnamed pairs, so that
// sites which forbid network namespaces can try such images.
func networkFor(m *image.Manifest) (*network, error) {
	if !slices.ContainsFunc(m.Descriptions, func(d image.Description) bool {
		return d.TCP != nil || d.UDP != nil || d.Netlink != nil || d.Raw != nil || d.Unix != nil && (len(d.Unix.Name) > 0 || len(d.Unix.Remote) > 0 && !d.Unix.Gone)
	}) {
		return nil, nil
	}
	n := &network{Settings: map[string][]byte{}}
	links, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, l := range links {
		n.Links = append(n.Links, l.Name)
	}
	addresses, err := net.InterfaceAddrs()
	for _, a := range addresses {
		if ip, ok := a.(*net.IPNet); ok && !ip.IP.IsLoopback() {
			n.Addresses = append(n.Addresses, ip.IP)
		}
	}
	for _, name := range []string{
		"core/somaxconn", "unix/max_dgram_qlen", "ipv4/tcp_rmem", "ipv4/tcp_wmem", "ipv4/tcp_congestion_control", "ipv4/ip_unprivileged_port_start",
	} {
		if value, err := os.ReadFile("/proc/sys/net/" + name); err == nil {
			n.Settings["/proc/sys/net/"+name] = value
		}
	}
	return n, err
}

// create gives the loopback device of a new network namespace all names, addresses and routes.
func (n *network) create() error {
	if n == nil {
		return nil
	}
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	if err := netlink.LinkSetUp(lo); err != nil {
		return err
	}
	for _, ip := range n.Addresses {
		err := netlink.AddrAdd(lo, &netlink.Addr{IPNet: netlink.NewIPNet(ip), Flags: unix.IFA_F_NODAD})
		if err != nil && !errors.Is(err, unix.EEXIST) && ip.To4() != nil { // IPv6 may be off in new namespaces
			return fmt.Errorf("address %v: %w", ip, err)
		}
	}
	// Few sockets need the following, and those report what they lack.
	for path, value := range n.Settings {
		_ = os.WriteFile(path, value, 0)
	}
	for _, name := range n.Links {
		_ = netlink.LinkAddAltName(lo, name)
	}
	route := func(size int) error {
		return netlink.RouteAdd(&netlink.Route{LinkIndex: lo.Attrs().Index, Dst: &net.IPNet{IP: make(net.IP, size), Mask: make(net.IPMask, size)}})
	}
	_ = route(net.IPv6len)
	return route(net.IPv4len)
}
