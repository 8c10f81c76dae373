package launch

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// completeNamespaces gives pod-init's namespaces their own hostname, /proc, /dev/shm
// and temporary directory, and takes away every capability that the ranks must not
// inherit. Everything else of the file tree is the node's.
func completeNamespaces(c initConf) error {
	_ = kernel.HideUnsavable() // if this is refused, a checkpoint names the rings that it finds
	node, err := os.Hostname()
	if err != nil {
		return err
	}
	if err := unix.Sethostname([]byte(c.Hostname)); err != nil {
		return fmt.Errorf("set hostname: %w", err)
	}
	if err := kernel.FollowMounts(); err != nil {
		return err
	}
	// The directory is opened before /dev/shm covers it.
	var tmp *os.File
	if c.TmpDir != "" {
		f, err := os.OpenFile(c.TmpDir, unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return fmt.Errorf("temporary directory: %w", err)
		}
		tmp = f
		defer func() { _ = f.Close() }() // O_PATH
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mount /proc (is the node's /proc partly covered?): %w", err)
	}
	if err := unix.Mount("shm", "/dev/shm", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"); err != nil {
		return fmt.Errorf("mount /dev/shm: %w", err)
	}
	if err := kernel.HoldQueues(); err != nil {
		return err
	}
	// With a private devpts, pseudo-terminals have the same numbers wherever the pod is rebuilt.
	// Source: devpts, Documentation/filesystems in the kernel.
	err = unix.Mount("devpts", "/dev/pts", "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620")
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("mount /dev/pts: %w", err)
	}
	if tmp != nil {
		if err := os.Mkdir(podTmp, 0o700); err != nil {
			return fmt.Errorf("temporary directory: %w", err)
		}
		src := fmt.Sprintf("/proc/self/fd/%d", tmp.Fd())
		if err := unix.Mount(src, podTmp, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return fmt.Errorf("mount temporary directory: %w", err)
		}
	}
	if err := nameHosts(c, node); err != nil {
		return fmt.Errorf("hosts of the job: %w", err)
	}
	return LimitCapabilities()
}

// LimitCapabilities leaves CAP_CHECKPOINT_RESTORE as the only capability that a child can have, even
// as uid 0 of R: execve gives root the bounding set (capabilities(7)). The calling thread keeps its
// own capabilities; the caller is locked to that thread, and forks all children on it.
func LimitCapabilities() error {
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return fmt.Errorf("clear ambient capabilities: %w", err)
	}
	for c := uintptr(0); c <= 63; c++ {
		if c == unix.CAP_CHECKPOINT_RESTORE {
			continue
		}
		err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
		if errors.Is(err, unix.EINVAL) { // beyond the last capability
			break
		}
		if err != nil {
			return fmt.Errorf("drop capability %d: %w", c, err)
		}
	}
	return clearInheritable()
}

// clearInheritable empties the inheritable set: an execve gives it to root,
// beside the bounding set.
func clearInheritable() error {
	h := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var d [2]unix.CapUserData
	if err := unix.Capget(&h, &d[0]); err != nil {
		return fmt.Errorf("capabilities: %w", err)
	}
	d[0].Inheritable, d[1].Inheritable = 0, 0
	if err := unix.Capset(&h, &d[0]); err != nil {
		return fmt.Errorf("clear inheritable capabilities: %w", err)
	}
	return nil
}
