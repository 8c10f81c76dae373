package nodelink

import (
	"errors"
	"fmt"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Tap is what a supervisor is told instead of Name when its pod cannot be attached to the
// host's network: it makes the link itself, with MakeTap, and has package frames carry what
// goes over it. Inside the pod that link is called Name, too.
const Tap = "tap"

// TapPort is the TCP port over which the hosts carry the frames of such links.
const TapPort = 7949

// How a TAP link is made. The frames are as large as they can be: the cost is per frame,
// not per byte.
const (
	tapMTU = 65520 // bytes; the most that fits a frame, rounded
	// tapQueue is how many frames may wait for the switch. A full queue drops them, and
	// TCP inside the pod takes that for a slow network.
	tapQueue = 20000
	// tapSpeed is the speed that the link reports, in Mb/s. UCX reads it; TUN's own 10 would
	// have it avoid the link.
	tapSpeed = 10000
	tunClone = "/dev/net/tun"
)

// MakeTap makes the link of the pod that this process is in, down and without an
// address, and returns the end where its frames are read and written: each behind a
// struct virtio_net_hdr of 10 bytes, without checksums and as long as the kernel likes
// them (TSO). The link lasts until every copy of the file is closed.
//
// Precondition: CAP_NET_ADMIN in the user namespace that owns the current network
// namespace; no more.
//
// Expected errors: fs.ErrPermission or fs.ErrNotExist when /dev/net/tun is not for
// everybody; those of the kernel.
func MakeTap() (*os.File, error) {
	fd, err := openTun()
	if err != nil {
		return nil, err
	}
	if err := setTap(fd); err != nil {
		return nil, fmt.Errorf("nodelink: make a TAP link: %w", errors.Join(err, unix.Close(fd)))
	}
	return os.NewFile(uintptr(fd), tunClone), nil
}

// openTun opens the device that makes links.
func openTun() (int, error) {
	fd, err := unix.Open(tunClone, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("nodelink: %w (the network of pods needs chmod 666 %s, which is udev's default)",
			&os.PathError{Op: "open", Path: tunClone, Err: err}, tunClone)
	}
	return fd, nil
}

func setTap(fd int) error {
	ifr, err := unix.NewIfreq(Name)
	if err != nil {
		return err
	}
	ifr.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, ifr); err != nil {
		return err
	}
	if err := unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4); err != nil {
		return fmt.Errorf("offloads: %w", err)
	}
	link, err := netlink.LinkByName(Name)
	if err != nil {
		return err
	}
	if err := netlink.LinkSetMTU(link, tapMTU); err != nil {
		return fmt.Errorf("MTU: %w", err)
	}
	if err := netlink.LinkSetTxQLen(link, tapQueue); err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	if err := kernel.SetLinkSpeed(Name, tapSpeed); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}
