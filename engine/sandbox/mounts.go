package sandbox

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
)

// mount builds the file tree of the sandbox.
func (s *Spec) mount() (err error) {
	if err := s.mountProc(); err != nil {
		return err
	}
	if unmapped.Served() {
		_ = coverSSHConfig(cmp.Or(s.Home, os.Getenv("HOME"))) // no reason not to run; ssh names the file
	}
	for _, c := range s.Covers {
		if unix.Access(c.Target, unix.F_OK) != nil {
			continue
		}
		if err := bind(c.Source, c.Target); err != nil {
			return err
		}
	}
	sources := make([]*os.File, len(s.Binds)) // opened before a mount covers them
	for i, b := range s.Binds {
		if b.Source == "" {
			continue
		}
		if sources[i], err = os.OpenFile(b.Source, unix.O_PATH|unix.O_DIRECTORY, 0); err != nil {
			return fmt.Errorf("mount %s: %w", b.Target, err)
		}
		defer sources[i].Close()
	}
	if err := hide(s.Masked); err != nil {
		return err
	}
	if s.Host != nil {
		err = s.Host.mount()
	} else if s.Origin != nil {
		err = s.Origin.mount()
	}
	for i, b := range s.Binds {
		if err == nil && sources[i] != nil {
			err = b.mount(sources[i])
		}
	}
	if err != nil {
		return err
	}
	return kernel.HoldQueues()
}

// hide masks directories, unless this node has no place for mask.Spool.
func hide(dirs []string) error {
	if len(dirs) == 0 || !canList(filepath.Dir(mask.Spool)) {
		return nil
	}
	err := makeMountPoint(mask.Spool, "")
	if err == nil {
		err = unix.Mount("lam", mask.Spool, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755")
	}
	if err != nil {
		return fmt.Errorf("make %s: %w", mask.Spool, err)
	}
	for _, dir := range dirs {
		if err := mask.Mount(dir); err != nil && canList(dir) { // else its job has ended
			return err
		}
	}
	return nil
}

func canList(dir string) bool { return unix.Access(dir, unix.R_OK|unix.X_OK) == nil }

const procFlags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// OwnProc gives the new mount namespace of this process the /proc of its pid namespace.
func OwnProc() error {
	if err := kernel.FollowMounts(); err != nil {
		return err
	}
	if err := unix.Mount("proc", "/proc", "proc", procFlags, ""); err != nil {
		return fmt.Errorf("mount /proc (is the node's /proc partly covered?): %w", err)
	}
	return nil
}

func (h *Host) mount() error {
	node, err := os.Hostname()
	if err != nil {
		return err
	}
	if err := unix.Sethostname([]byte(h.Name)); err != nil {
		return fmt.Errorf("set hostname: %w", err)
	}
	if err := unix.Mount("shm", "/dev/shm", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"); err != nil {
		return fmt.Errorf("mount /dev/shm: %w", err)
	}
	// With a private devpts, pseudo-terminals have the same numbers wherever the pod is rebuilt.
	// Source: devpts, Documentation/filesystems in the kernel.
	err = unix.Mount("devpts", "/dev/pts", "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620")
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("mount /dev/pts: %w", err)
	}
	if err := nameHosts(h, node); err != nil {
		return fmt.Errorf("hosts of the job: %w", err)
	}
	return nil
}
