package kernel

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// FollowMounts makes the caller's new mount namespace a slave of the one that it was copied from
// (mount_namespaces(7)): its own mounts stay inside, and the host's later mounts arrive. Without
// those, a directory of an automounter fails with ELOOP.
//
// Expected errors: those of mount(2).
func FollowMounts() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("set mount propagation: %w", err)
	}
	return nil
}
