package local

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// privateMounts gives the node, whose mount namespace this process is in, its
// own /proc, /dev/shm and /sys over the shared file tree. Mounts that the host
// makes later still arrive (mount_namespaces(7), slave). The directory state stays
// the host's even in /dev/shm, because images outlive a node.
//
// warn is called for mounts that failed and that most programs do not need.
func privateMounts(state string, warn func(string, error)) error {
	if err := sandbox.OwnProc(); err != nil {
		return err
	}
	if err := filesys.MountSysfs(); err != nil {
		warn("own /sys", err)
	}
	state, err := filepath.EvalSymlinks(state)
	if err != nil {
		return fmt.Errorf("state directory: %w", err)
	}
	dir, err := os.Open(state)
	if err != nil {
		return fmt.Errorf("state directory: %w", err)
	}
	defer func() { _ = dir.Close() }() // read only
	const shm = "/dev/shm"
	if err := unix.Mount("shm", shm, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"); err != nil {
		warn("private /dev/shm", err)
		return nil
	}
	if !job.Within(state, []string{shm}) {
		return nil
	}
	if err = os.MkdirAll(state, 0o700); err == nil {
		err = unix.Mount(procfs.OwnFD(int(dir.Fd())), state, "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err != nil {
		return fmt.Errorf("keep the state directory %s: %w", state, err)
	}
	return nil
}

// hostPID returns this process's pid as the host sees it. It holds for as long
// as /proc is the host's: the link is resolved in the pid namespace that the
// file system was mounted in (proc(5)).
func hostPID() (int, error) {
	s, err := os.Readlink("/proc/self")
	if err != nil {
		return 0, fmt.Errorf("own pid: %w", err)
	}
	var pid int
	if _, err := fmt.Sscanf(s, "%d", &pid); err != nil {
		return 0, fmt.Errorf("own pid: /proc/self -> %q: %w", s, err)
	}
	return pid, nil
}
