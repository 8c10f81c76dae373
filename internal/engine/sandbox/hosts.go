package sandbox

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/remote"
)

const etcHosts = "/etc/hosts"

// nameHosts gives the pod what a launcher needs to reach the pods of its job, and an /etc/hosts with their
// names before those of the node's file. node is the node's host name.
func nameHosts(c *Host, node string) error {
	if err := remote.PlaceNames(c.Hosts); err != nil {
		return err
	}
	if c.Program != "" {
		if err := remote.Place(c.Hosts, c.Program); err != nil {
			return err
		}
	}
	pods, err := os.ReadFile(remote.Names)
	if err != nil {
		return err
	}
	site, err := os.ReadFile(etcHosts)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a machine without the file resolves names in another way
	}
	if err != nil && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return mountHosts(append(pods, siteHosts(string(site), node)...))
}

// siteHosts returns the entries of a node's hosts(5) that hold in a pod. The pod defines localhost itself,
// and its loopback does not lead to the node.
func siteHosts(file, node string) string {
	node, _, _ = strings.Cut(node, ".")
	var out strings.Builder
	for line := range strings.Lines(file) {
		line, _, _ = strings.Cut(line, "#")
		f := strings.Fields(line)
		if len(f) > 0 && (strings.HasPrefix(f[0], "127.") || f[0] == "::1") {
			f = slices.DeleteFunc(f, func(name string) bool { return name == "localhost" || strings.HasPrefix(name+".", node+".") })
		}
		if len(f) > 1 {
			out.WriteString(strings.Join(f, " ") + "\n")
		}
	}
	return out.String()
}

// mountHosts covers /etc/hosts. The file is on a tmpfs of its own, as one in /dev/shm would be part of every
// image, and would bring the old node's entries to a new one.
func mountHosts(text []byte) error {
	if err := unix.Mount("hosts", remote.Dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, ""); err != nil {
		return err
	}
	err := os.WriteFile(remote.Names, text, 0o644)
	if err == nil {
		err = unix.Mount(remote.Names, etcHosts, "", unix.MS_BIND, "")
	}
	return errors.Join(err, unix.Unmount(remote.Dir, unix.MNT_DETACH))
}
