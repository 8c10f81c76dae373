package sandbox

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/mpi/remote"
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
	var names []string
	for _, h := range c.Hosts {
		if names = append(names, h.Name); h.Name == c.Name {
			pods = append(pods, qualifiedNames(string(site), node, h)...)
		}
	}
	return mountHosts(append(pods, siteHosts(string(site), node, names...)...))
}

// siteHosts returns the entries of a node's hosts(5) that hold in a pod. The pod defines localhost and the names
// of the pods itself, and its loopback does not lead to the node.
func siteHosts(file, node string, pods ...string) string {
	node, _, _ = strings.Cut(node, ".")
	return hostsWithout(file, func(address, name string) bool {
		loopback := strings.HasPrefix(address, "127.") || address == "::1"
		return among(pods, name) || loopback && (name == "localhost" || strings.HasPrefix(name+".", node+"."))
	})
}

// qualifiedNames returns entries for a pod's name in the domains that a node's hosts(5) has only for its loopback, as in
// Debian's "127.0.1.1 node.site node". siteHosts drops those.
func qualifiedNames(file, node string, pod remote.Host) (entries string) {
	node, _, _ = strings.Cut(node, ".")
	short, _, _ := strings.Cut(pod.Name, ".")
	for name := range strings.FieldsSeq(hostsWithout(file, func(address, _ string) bool { return !strings.HasPrefix(address, "127.") })) {
		if domain, ok := strings.CutPrefix(name, node+"."); ok && short+"."+domain != pod.Name {
			entries += pod.IP.String() + " " + short + "." + domain + "\n"
		}
	}
	return entries
}

func among(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
}

// hostsWithout returns the entries of a hosts(5) without some names. The resolver would add the addresses of
// a second entry to those of the first.
func hostsWithout(file string, omit func(address, name string) bool) string {
	var out strings.Builder
	for line := range strings.Lines(file) {
		line, _, _ = strings.Cut(line, "#")
		f := strings.Fields(line)
		if len(f) > 0 {
			f = append(f[:1], slices.DeleteFunc(f[1:], func(name string) bool { return omit(f[0], name) })...)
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
