package doctor

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// tryNodeLink makes what a local cluster has: a link that all nodes attach to, and a node's link on it.
func tryNodeLink() error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "lam0"
	veth := netlink.NewVeth(attrs)
	veth.PeerName = "lam0-end"
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("veth: %w", err)
	}
	attrs.Name, attrs.ParentIndex = "node1", veth.Index
	if err := netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: netlink.MACVLAN_MODE_BRIDGE}); err != nil {
		return fmt.Errorf("macvlan: %w", err)
	}
	return nil
}
