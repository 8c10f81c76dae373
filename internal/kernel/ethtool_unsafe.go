package kernel

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ethtoolCmd is struct ethtool_cmd of linux/ethtool.h, 44 bytes.
type ethtoolCmd struct {
	cmd                    uint32
	supported, advertising uint32
	speed                  uint16 // low half, Mb/s
	duplex, port           uint8
	phy, transceiver       uint8
	autoneg, mdio          uint8
	maxTx, maxRx           uint32
	speedHigh              uint16
	mdix, mdixCtrl         uint8
	lpAdvertising          uint32
	_                      [2]uint32
}

// ifreqData is struct ifreq with a pointer in its union.
type ifreqData struct {
	name [unix.IFNAMSIZ]byte
	data unsafe.Pointer
	_    [16]byte
}

// SetLinkSpeed sets the speed that a link of this network namespace reports. It works only for
// virtual links.
//
// Expected errors: *Error with EOPNOTSUPP, ENODEV, EPERM.
// Source: linux/ethtool.h, ETHTOOL_SSET; for TUN since Linux 5.0.
func SetLinkSpeed(name string, mbps uint32) error {
	const set = 2 // ETHTOOL_SSET
	const op = "ethtool: speed"
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return wrap(op, 0, err)
	}
	defer func() { _ = unix.Close(fd) }()                                                       // nothing was written
	cmd := &ethtoolCmd{cmd: set, speed: uint16(mbps), speedHigh: uint16(mbps >> 16), duplex: 1} //nolint:gosec // two halves
	r := &ifreqData{data: unsafe.Pointer(cmd)}
	copy(r.name[:unix.IFNAMSIZ-1], name)
	err = ioctlPtr(fd, unix.SIOCETHTOOL, unsafe.Pointer(r))
	runtime.KeepAlive(cmd)
	return wrap(op, 0, err)
}
