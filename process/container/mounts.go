package container

import (
	"errors"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// differ finds the mounts that turn a copy of the parent's file tree into that of a container. Mounts that
// come along with a recursive bind are left out, as another node may have other ones.
type differ struct {
	set          *Set
	container    *image.Container
	view, parent *view
	servers      []Process

	origin map[int]string    // by id of a described mount: its path in the parent, if it has one
	done   procfs.MountTable // described and hidden mounts
}

func (d *differ) run() error {
	root := d.view.mounts.At("/")
	if root == nil {
		return refuse(d.view.pid, "the root directory of its container is not a mount point")
	}
	d.container.Shared = root.PeerGroup != 0
	for i := range d.view.mounts {
		if err := d.visit(&d.view.mounts[i]); err != nil {
			return err
		}
	}
	return nil
}

// visit describes m after the mounts above it, unless others hide it.
func (d *differ) visit(m *procfs.Mount) error {
	if d.done.ByID(m.ID) != nil {
		return nil
	}
	if d.view.mounts.At(m.Point) != m {
		d.done = append(d.done, *m)
		return nil
	}
	inherited := "/" // the path in the parent that would show here without a mount
	if m.Point != "/" {
		above := d.view.mounts.At(path.Dir(m.Point))
		if err := d.visit(above); err != nil {
			return err
		}
		if inherited = d.origin[above.ID]; inherited != "" {
			inherited = path.Join(inherited, m.Point[len(above.Point):])
		}
	}
	if m.PeerGroup != 0 && slices.ContainsFunc(d.parent.mounts, func(p procfs.Mount) bool { return p.PeerGroup == m.PeerGroup }) {
		return refuse(d.view.pid, "mount %s propagates out of its container, which is not supported", m.Point)
	}
	step := image.Mount{Point: m.Point, Flags: flagsOf(m)}
	err := d.describe(m, inherited, &step)
	if d.done = append(d.done, *m); step.Kind != "" {
		d.container.Mounts = append(d.container.Mounts, step)
	}
	return err
}

// describe fills in step, and leaves its kind empty if a restart has nothing to do.
func (d *differ) describe(m *procfs.Mount, inherited string, step *image.Mount) error {
	if from := d.parent.mounts; inherited != "" && from.Shows(inherited, m, m.Point) && from.At(inherited).Point == inherited {
		if d.origin[m.ID] = inherited; step.Flags != flagsOf(from.At(inherited)) {
			step.Kind = image.MountFlags
		}
		return nil
	}
	if step.Source = d.parent.mounts.Locate(m, m.Point); step.Source != "" {
		if m.Type == "proc" && d.parent.lacks(step.Source) {
			return nil // of a process that has ended
		}
		if otherDirectory(d.parent.root()+step.Source, d.view.root()+m.Point) {
			return refuse(d.view.pid, "the source of mount %s in its container was not found: it is not %s", m.Point, step.Source)
		}
		step.Kind, d.origin[m.ID] = image.MountBind, step.Source
		source := d.set.podPath(m, m.Point)
		if image.ContainerOnly(source) && strings.HasPrefix(m.Type, "fuse") { // it admits no process from outside, unlike an overlay on top
			return refuse(d.view.pid, "its container has an image mounted directly at %s, which is not supported: "+
				"start it without --underlay and image-src, or unpack the image", m.Point)
		}
		d.set.Sources = append(d.set.Sources, source)
		return nil
	}
	if step.Source = d.done.Locate(m, m.Point); step.Source != "" && d.view.mounts.Shows(step.Source, m, m.Point) {
		step.Kind = image.MountBindOwn
		return nil
	}
	return d.describeOwn(m, step)
}

// describeOwn describes a mount whose files only this container has.
func (d *differ) describeOwn(m *procfs.Mount, step *image.Mount) (err error) {
	options := strings.Split(m.SuperOptions, ",")
	step.Kind, step.Source, step.Type = image.MountNew, m.Source, m.Type
	step.Options = strings.Join(slices.DeleteFunc(options, notRepeated), ",")
	switch {
	case strings.Contains(m.Type, "fuse-overlayfs"), m.Type == "overlay" && strings.Contains(m.SuperOptions, ",upperdir="):
		return refuse(d.view.pid, "its container has a writable overlay or uses fuse-overlayfs, which is not supported: "+
			"use --bind in place of --overlay and --writable-tmpfs")
	case m.Root != "/":
		*step = image.Mount{Kind: image.MountCopy, Point: m.Point, Flags: step.Flags}
		if step.Files, err = readFiles(d.view, m, false); err == nil && step.Files[0].Mode&unix.S_IFMT != unix.S_IFREG {
			err = refuse(d.view.pid, "the source of mount %s in its container was removed or is hidden", m.Point)
		}
	case m.Type == "tmpfs":
		step.Files, err = readFiles(d.view, m, true)
	case m.Type == "overlay":
		err = d.checkLayers(m)
	case m.Type == "devpts":
	default:
		*step = image.Mount{Kind: image.MountServed, Point: m.Point, Flags: step.Flags}
		step.Server, err = d.serverOf(m)
	}
	return err
}

// notRepeated reports whether an option of a file system is set in another way at a restart.
func notRepeated(option string) bool {
	name, _, _ := strings.Cut(option, "=")
	return slices.Contains([]string{"ro", "rw", "uid", "gid", "seclabel"}, name)
}

// checkLayers refuses an overlay that could not be mounted again with the same options.
func (d *differ) checkLayers(m *procfs.Mount) error {
	_, layers, _ := strings.Cut(m.SuperOptions, ",lowerdir=")
	layers, _, _ = strings.Cut(layers, ",")
	for dir := range strings.SplitSeq(layers, ":") {
		if !d.keepsRoot() || !path.IsAbs(dir) || d.view.mounts.At(dir) == m || d.view.lacks(dir) {
			return refuse(d.view.pid, "a restart would not find the layer %q of overlay %s in its container", dir, m.Point)
		}
	}
	return nil
}

// keepsRoot reports whether the container has the root directory of its parent. Otherwise the paths in it
// are not valid while it is built.
func (d *differ) keepsRoot() bool { return d.origin[d.view.mounts.At("/").ID] == "/" }

// otherDirectory reports whether two paths are known to lead to different directories. It asks no file server.
func otherDirectory(a, b string) bool {
	const how = unix.AT_STATX_DONT_SYNC | unix.AT_NO_AUTOMOUNT
	var x, y unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, a, how, unix.STATX_INO, &x) == nil && unix.Statx(unix.AT_FDCWD, b, how, unix.STATX_TYPE|unix.STATX_INO, &y) == nil &&
		y.Mode&unix.S_IFMT == unix.S_IFDIR && x.Ino != y.Ino
}

func (v *view) lacks(name string) bool {
	return errors.Is(unix.Access(v.root()+name, unix.F_OK), unix.ENOENT)
}

func flagsOf(m *procfs.Mount) (flags uint64) {
	for name, bit := range map[string]uint64{"ro": unix.MS_RDONLY, "nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC} {
		if m.HasOption(name) {
			flags |= bit
		}
	}
	return flags
}
