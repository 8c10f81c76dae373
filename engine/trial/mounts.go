package trial

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
)

// stage is where the private file tree is mounted until it becomes the root.
const stage = "/sys"

// possibleCPUs is the only file below stage that a restore reads.
const possibleCPUs = "/sys/devices/system/cpu/possible"

// mountTree mounts an empty file tree at stage. Only devices without state are shared with the machine.
func mountTree(m *image.Manifest) error {
	cpus, _ := os.ReadFile(possibleCPUs) // a restore that needs it reports that it is empty
	if err := sandbox.OwnProc(); err != nil {
		return err
	}
	for _, x := range []struct {
		kind, at string
		flags    uintptr
		options  string
	}{
		{"tmpfs", stage, unix.MS_NOSUID, "mode=755"},
		{"proc", stage + "/proc", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
		{"devpts", stage + "/dev/pts", unix.MS_NOSUID | unix.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620"},
	} {
		if x.at != stage {
			if err := os.MkdirAll(x.at, 0o755); err != nil {
				return err
			}
		}
		if err := unix.Mount(x.kind, x.at, x.kind, x.flags, x.options); err != nil {
			return fmt.Errorf("mount %s: %w", x.at, err)
		}
	}
	for path, source := range devices(m) {
		if err := bindDevice(source, stage+filepath.Clean("/"+path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("device %s: %w", path, err)
		}
	}
	return writeFile(stage+possibleCPUs, cpus)
}

// devices maps the paths of the devices in the private tree to their sources.
func devices(m *image.Manifest) map[string]string {
	all := map[string]string{}
	for i := range m.Descriptions {
		if d := &m.Descriptions[i]; d.Kind == image.FDDevice {
			all[d.Path] = "/dev/null"
		}
	}
	for _, name := range []string{"null", "zero", "random", "urandom", "tty"} {
		all["/dev/"+name] = "/dev/" + name
	}
	all["/dev/ptmx"] = stage + "/dev/pts/ptmx"
	return all
}

func writeFile(path string, data []byte) error {
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644))
}

func bindDevice(source, path string) error {
	if err := writeFile(path, nil); err != nil {
		return err
	}
	return unix.Mount(source, path, "", unix.MS_BIND, "")
}

// enterTree makes the tree at stage the root of this process. Unlike pivot_root(2), this also works on
// diskless nodes that run from their initramfs.
func enterTree() error {
	err := unix.Mount(stage, stage, "", unix.MS_BIND|unix.MS_REC, "") // an inherited mount cannot be moved
	if err == nil {
		err = unix.Chdir(stage)
	}
	if err == nil {
		err = unix.Mount(".", "/", "", unix.MS_MOVE, "")
	}
	if err == nil {
		err = unix.Chroot(".")
	}
	if err != nil {
		return fmt.Errorf("enter the private file tree: %w", err)
	}
	return nil
}
