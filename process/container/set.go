// Package container saves and rebuilds the user and mount namespaces that processes create inside their pod,
// as rootless container runtimes do. The runtime's processes are in the checkpoint like any other.
//
// A checkpoint describes each mount namespace by how it differs from the one that it was copied from ([Survey]),
// and translates the paths of its processes into those of the pod, so that the rest of the engine deals with one
// file tree. A restart has the new processes repeat the mounts before they execute their programs ([Builder]).
//
// The FUSE server of an image is never frozen, as the checkpoint itself reads from the image. A restart runs
// its command again, under its old pid.
package container

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Process is a process of the pod and its parent, as we see them.
type Process struct{ PID, Parent int }

// Obstacle is the reason why the container of a process cannot be saved.
type Obstacle struct {
	PID   int
	Text  string
	Retry bool // it is transient
}

// Error returns the text.
func (o *Obstacle) Error() string { return o.Text }

func refuse(pid int, format string, a ...any) error {
	return &Obstacle{PID: pid, Text: fmt.Sprintf(format, a...)}
}

func inTransition(pid int) error {
	return &Obstacle{PID: pid, Text: "its container is starting or ending, or is an instance (also --sharens), which is not supported", Retry: true}
}

// Set is the containers of a pod's frozen processes. The zero value has none.
type Set struct {
	Containers []image.Container
	Servers    []*Server
	Outer      int      // a process in the pod's own namespaces
	Root       string   // its file tree
	Sources    []string // what the containers have mounted of that tree

	views []*view     // by number of the container
	of    map[int]int // number of the container, by pid
}

// namespaces identifies a container.
type namespaces struct{ user, mnt string }

// view is the file tree of a container.
type view struct {
	namespaces
	pid    int // its first process
	mounts procfs.MountTable
}

func (v *view) root() string { return procfs.Path(v.pid, "root") }

func namespacesOf(pid int) (namespaces, error) {
	user, err := os.Readlink(procfs.Path(pid, "ns/user"))
	if err != nil {
		return namespaces{}, err
	}
	mnt, err := os.Readlink(procfs.Path(pid, "ns/mnt"))
	return namespaces{user, mnt}, err
}

// Survey describes the containers of procs, which has parents before their children. Process outer is in the
// pod's own namespaces; servers are the processes that were left running because of IsServer.
//
// After an error the caller must not access the files or memory of the processes: they may be served by a
// frozen process.
//
// Expected errors: *Obstacle; those of reading /proc.
func Survey(outer int, procs, servers []Process) (Set, error) {
	pod, err := namespacesOf(outer)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // there is nothing to compare with
		return Set{}, checkMounted(servers, nil)
	}
	s := Set{Outer: outer, Root: procfs.Root(outer), views: []*view{{namespaces: pod, pid: outer}}, of: map[int]int{}}
	for i := 0; err == nil && i < len(procs); i++ {
		err = s.add(procs[i])
	}
	if err := cmp.Or(err, s.checkRuntimes(procs)); err != nil {
		return Set{}, err
	}
	if len(s.Containers) == 0 {
		return Set{}, checkMounted(servers, nil)
	}
	for _, v := range s.views {
		if v.mounts, err = procfs.Mounts(v.pid); err != nil {
			return Set{}, err
		}
	}
	for i := range s.Containers {
		if err := s.describe(i+1, servers); err != nil {
			return Set{}, err
		}
	}
	return s, checkMounted(servers, s.Servers)
}

// Of returns the number of the container of a process, 0 for none.
func (s *Set) Of(pid int) int { return s.of[pid] }

// Namespace returns the container that has created a namespace such as "mnt:[4026532175]", 0 for none.
func (s *Set) Namespace(link string) int {
	return max(0, slices.IndexFunc(s.views, func(v *view) bool { return v.user == link || v.mnt == link }))
}

// add finds the container of p. A mount namespace without a user namespace is root's, and does not count.
func (s *Set) add(p Process) error {
	ns, err := namespacesOf(p.PID)
	if err != nil || ns.user == s.views[0].user {
		return err
	}
	if err := checkIsolation(p.PID, s.Outer); err != nil {
		return err
	}
	if id := slices.IndexFunc(s.views, func(v *view) bool { return v.namespaces == ns }); id >= 0 {
		s.of[p.PID] = id
		return nil
	}
	parent := s.of[p.Parent]
	related := func(v *view) bool { return v.user == ns.user || v.mnt == ns.mnt }
	if id := slices.IndexFunc(s.views, related); id >= 0 && !related(s.views[parent]) {
		parent = id
	}
	from := s.views[parent]
	s.Containers = append(s.Containers, image.Container{Parent: parent, OwnUsers: ns.user != from.user, OwnMounts: ns.mnt != from.mnt})
	s.views, s.of[p.PID] = append(s.views, &view{namespaces: ns, pid: p.PID}), len(s.Containers)
	return nil
}

// checkIsolation refuses the other kinds of namespaces, and names the options that create them.
func checkIsolation(pid, outer int) error {
	clock, _ := os.Readlink(procfs.Path(pid, "ns/time")) // some kernels have neither link
	if next, _ := os.Readlink(procfs.Path(pid, "ns/time_for_children")); next != clock {
		return refuse(pid, "a time namespace of its own is not supported")
	}
	for _, ns := range []struct{ kind, options string }{
		{"pid", "--pid, --containall or --compat, and not as an instance"},
		{"ipc", "--ipc"},
		{"net", "--net"},
		{"uts", "--uts or --hostname"},
	} {
		own, err := os.Readlink(procfs.Path(pid, "ns/"+ns.kind))
		pods, err2 := os.Readlink(procfs.Path(outer, "ns/"+ns.kind))
		if err := errors.Join(err, err2); err != nil {
			return err
		}
		if own != pods {
			return refuse(pid, "a %s namespace of its own is not supported: start the container without %s", ns.kind, ns.options)
		}
	}
	return nil
}

// checkRuntimes finds containers that a known runtime is still building, or is removing. What it holds
// meanwhile would otherwise be refused for good.
func (s *Set) checkRuntimes(procs []Process) error {
	for _, p := range procs {
		id := s.of[p.PID]
		hasProgram := func() bool {
			return slices.ContainsFunc(procs, func(q Process) bool { return q.Parent == p.PID && (id == 0 || s.of[q.PID] != id) })
		}
		switch exe, _ := os.Readlink(procfs.Path(p.PID, "exe")); { // the capture reports an error
		case !isRuntime(exe):
		case !hasProgram():
			return inTransition(p.PID)
		case filepath.Base(exe) == "ch-run":
			return refuse(p.PID, "ch-run with a SquashFS image is not supported: unpack the image into a directory with ch-convert")
		}
	}
	return nil
}

func isRuntime(exe string) bool {
	return filepath.Base(exe) == "ch-run" || filepath.Base(exe) == "starter" &&
		slices.Contains([]string{"apptainer", "singularity"}, filepath.Base(filepath.Dir(filepath.Dir(exe))))
}

// describe completes container id.
func (s *Set) describe(id int, servers []Process) error {
	c, v := &s.Containers[id-1], s.views[id]
	users, err := procfs.UIDMap(v.pid)
	groups, err2 := procfs.GIDMap(v.pid)
	switch err := errors.Join(err, err2); {
	case err != nil:
		return err
	case len(users) == 0 || len(groups) == 0:
		return &Obstacle{PID: v.pid, Text: "a user namespace of its own is not supported until it maps a user and a group", Retry: true}
	case len(users) > 1 || len(groups) > 1 || users[0].Count > 1 || groups[0].Count > 1:
		return refuse(v.pid, "a user namespace with several users or groups is not supported: start the container without --fakeroot")
	}
	c.UID, c.GID = users[0].Inside, groups[0].Inside
	for pid, in := range s.of {
		if root, _ := procfs.OwnRoot(pid); in == id && root != "" { // the capture reports an error
			return refuse(pid, "a root directory of its own (chroot) is not supported in a container")
		}
	}
	if !c.OwnMounts {
		return nil
	}
	return (&differ{set: s, container: c, view: v, parent: s.views[c.Parent], servers: servers, origin: map[int]string{}}).run()
}
