package sandbox

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// somaxconn is the limit of a listen backlog. Older kernels, among them those of RHEL 8 and 9, leave its directory
// empty in the network namespace of an ordinary user. A program that reads the file on the node would miss it in a pod:
// UCX then warns on the standard output of every rank.
const somaxconn = "/proc/sys/net/core/somaxconn"

// mountProc gives the sandbox its own /proc, with a somaxconn.
func (s *Spec) mountProc() error {
	if err := OwnProc(); err != nil || s.Host == nil || !lacksSomaxconn() {
		return err
	}
	// A container can mount a /proc only if it has inherited one of which no part is covered (mount_too_revealing in
	// fs/namespace.c). That one is hidden below the next.
	err := unix.Mount("proc", "/proc/driver", "proc", procFlags, "")
	if err == nil {
		err = unix.Mount("/proc/driver", "/proc", "", unix.MS_BIND, "")
	}
	if err == nil {
		err = mountSomaxconn()
	}
	if err != nil {
		return fmt.Errorf("provide %s: %w", somaxconn, err)
	}
	return nil
}

// lacksSomaxconn reports whether the file is missing from a directory that exists.
func lacksSomaxconn() bool {
	fd, err := unix.Open(somaxconn, unix.O_RDONLY, 0)
	if err == nil {
		unix.Close(fd)
	}
	return errors.Is(err, unix.ENOENT) && canList(filepath.Dir(somaxconn))
}

func mountSomaxconn() error {
	limit, err := measureBacklog()
	if err != nil {
		return err
	}
	dir := filepath.Dir(somaxconn)
	if err := unix.Mount("sysctl", dir, "tmpfs", procFlags, "mode=755"); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(somaxconn, fmt.Appendln(nil, limit), 0o644),
		os.Chtimes(somaxconn, time.Time{}, time.Unix(1, 0)), // a rank that has it open finds the same file on a spare
		unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY|procFlags, ""))
}

// measureBacklog returns the longest backlog that this network namespace grants. Source: tcp_get_info in net/ipv4/tcp.c.
func measureBacklog() (uint32, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if err := unix.Listen(fd, math.MaxInt32); err != nil {
		return 0, err
	}
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0, err
	}
	return info.Sacked, nil
}
