package gate

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// WayOut is the link over which a node sends packets for destinations outside its network.
// It has no address: MPI libraries would publish that.
const WayOut = "out0"

const tunClone = "/dev/net/tun"

// wayOutMTU is the largest packet of IPv4 in bytes: none is ever fragmented.
const wayOutMTU = 1<<16 - 1

// MakeWayOut makes the link WayOut in this process' network namespace, of which self is the
// address, and returns the end where its packets are read and written. It lasts until every
// copy of the file is closed.
//
// Precondition: CAP_NET_ADMIN over that namespace.
//
// Expected errors: fs.ErrPermission or fs.ErrNotExist when /dev/net/tun is not for everybody; those of the kernel.
func MakeWayOut(self netip.Addr) (*os.File, error) {
	fd, err := unix.Open(tunClone, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("gate: open %s: %w", tunClone, err)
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
		return nil, fmt.Errorf("gate: make %s: %w", WayOut, errors.Join(err, unix.Close(fd)))
	}
	return os.NewFile(uintptr(fd), tunClone), nil
}

// leadOut sends everything that is for no other node over WayOut.
func leadOut(self netip.Addr) error {
	link, err := netlink.LinkByName(WayOut)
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
	if err != nil {
		return fmt.Errorf("gate: %s: %w", WayOut, err)
	}
	return nil
}
