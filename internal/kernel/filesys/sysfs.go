package filesys

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// MountSysfs covers /sys with a sysfs that lists the links of the caller's network namespace. MPI libraries
// look for them there. What was mounted below /sys, such as the control groups, stays visible.
//
// Precondition: CAP_SYS_ADMIN over the mount and the network namespace; mounts do not propagate to the host.
//
// Expected errors: unix.EPERM where a container hides parts of /sys.
func MountSysfs() error {
	mounts, err := procfs.Mounts(procfs.Self)
	if err != nil {
		return err
	}
	old, err := os.OpenFile("/sys", unix.O_PATH, 0)
	if err != nil {
		return err
	}
	defer old.Close()
	var st unix.Statfs_t
	if err = unix.Fstatfs(int(old.Fd()), &st); err == nil {
		err = unix.Mount("sysfs", "/sys", "sysfs", lockedFlags(&st)|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	}
	if err != nil {
		return fmt.Errorf("mount /sys: %w", err)
	}
	var failed []error
	for _, name := range outermostMounts(mounts, "/sys/") {
		err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d/%s", old.Fd(), name), "/sys/"+name, "", unix.MS_BIND|unix.MS_REC, "")
		if err != nil {
			failed = append(failed, fmt.Errorf("mount /sys/%s: %w", name, err))
		}
	}
	return errors.Join(failed...)
}

// lockedFlags returns the flags of a mount that a user namespace has to repeat to mount the same file system
// again (mnt_already_visible in the kernel's fs/namespace.c).
func lockedFlags(st *unix.Statfs_t) uintptr {
	flags := uintptr(st.Flags) & (unix.MS_RDONLY | unix.MS_NOATIME | unix.MS_NODIRATIME) // equal to their ST_ values
	if st.Flags&(unix.ST_NOATIME|unix.ST_RELATIME) == 0 {
		flags |= unix.MS_STRICTATIME
	}
	return flags
}

// outermostMounts returns the mount points that begin with prefix, without it. It
// leaves out those below another.
func outermostMounts(mounts []procfs.Mount, prefix string) (outermost []string) {
	var all []string
	for _, m := range mounts {
		if name, ok := strings.CutPrefix(m.Point, prefix); ok {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	for _, name := range all {
		if !slices.ContainsFunc(outermost, func(outer string) bool { return strings.HasPrefix(name+"/", outer+"/") }) {
			outermost = append(outermost, name)
		}
	}
	return outermost
}
