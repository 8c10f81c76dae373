package pid1

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// WithholdCapabilities keeps the children of this thread from inheriting a capability, until undo. An
// empty inheritable set implies an empty ambient one. Source: capabilities(7).
func WithholdCapabilities() (undo func(), err error) {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var own [2]unix.CapUserData
	if err := unix.Capget(&header, &own[0]); err != nil {
		return nil, fmt.Errorf("capabilities: %w", err)
	}
	none := own
	none[0].Inheritable, none[1].Inheritable = 0, 0
	if err := unix.Capset(&header, &none[0]); err != nil {
		return nil, fmt.Errorf("clear inheritable capabilities: %w", err)
	}
	// Seeds keep the inheritable set, because the images of earlier releases have it.
	return func() { _ = unix.Capset(&header, &own[0]) }, nil
}
