package nodelink

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// WayOut is the link over which a pod sends packets for destinations outside its network.
// It has no address: MPI libraries would publish that.
const WayOut = "out0"

// wayOutMTU is the largest packet of IPv4 in bytes: none is ever fragmented.
const wayOutMTU = 1<<16 - 1

// MakeWayOut makes the link WayOut in this process' network namespace, of which self is the
// address, and returns the end where its packets are read and written. It lasts until every
// copy of the file is closed.
//
// Precondition: as for MakeTap; Inside has given the pod its address.
//
// Expected errors: as for MakeTap.
func MakeWayOut(self netip.Addr) (*os.File, error) {
	fd, err := openTun()
	if err != nil {
		return nil, err
	}
	ifr, err := unix.NewIfreq(WayOut)
	if err == nil {
		ifr.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, ifr)
	}
	if err == nil {
		err = leadOut(self)
	}
	if err != nil {
		return nil, fmt.Errorf("nodelink: make %s: %w", WayOut, errors.Join(err, unix.Close(fd)))
	}
	return os.NewFile(uintptr(fd), tunClone), nil
}

// HasWayOut reports whether this network namespace has the link WayOut.
func HasWayOut() bool {
	_, err := netlink.LinkByName(WayOut)
	return err == nil
}

// leadOut sends everything that is for no other pod over WayOut, if there is one.
func leadOut(self netip.Addr) error {
	link, err := netlink.LinkByName(WayOut)
	if missing(err) {
		return nil
	}
	if err == nil {
		err = netlink.LinkSetMTU(link, wayOutMTU)
	}
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	if err == nil {
		err = netlink.RouteReplace(&netlink.Route{
			LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Src: self.AsSlice(),
			Dst: &net.IPNet{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 8*net.IPv4len)},
		})
	}
	if err == nil { // what is for other pods stays here while their link is down
		err = netlink.RouteReplace(&netlink.Route{
			Type: unix.RTN_UNREACHABLE, Priority: 1 << 16,
			Dst: &net.IPNet{IP: netip.PrefixFrom(self, PrefixBits).Masked().Addr().AsSlice(), Mask: net.CIDRMask(PrefixBits, 8*net.IPv4len)},
		})
	}
	if err != nil {
		return fmt.Errorf("nodelink: %s: %w", WayOut, err)
	}
	return nil
}
