package image

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
)

// Container is a user namespace, a mount namespace or both, which processes have created inside their pod.
// Containers are numbered from 1, and 0 stands for the pod.
//
// The paths of an image are those of the pod's file tree, also for processes in containers; fields named Inside
// hold the path in the container. A file that only a container has gets a path for which ContainerOnly is true.
type Container struct {
	Parent int `json:"parent,omitempty"` // it starts as a copy of this one

	OwnUsers bool `json:"own_users,omitempty"`
	UID      int  `json:"uid,omitempty"` // as which the pod's user appears
	GID      int  `json:"gid,omitempty"`

	OwnMounts bool    `json:"own_mounts,omitempty"`
	Shared    bool    `json:"shared,omitempty"` // its mounts propagate to copies of it
	Mounts    []Mount `json:"mounts,omitempty"` // what differs from Parent, in the order of mounting
}

// Mount is one step in building the file tree of a container.
type Mount struct {
	Kind    MountKind   `json:"kind"`
	Point   string      `json:"point"`
	Source  string      `json:"source,omitempty"`
	Flags   uint64      `json:"flags,omitempty"` // MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC
	Type    string      `json:"type,omitempty"`
	Options string      `json:"options,omitempty"`
	Files   []MountFile `json:"files,omitempty"` // directories before their entries
	Server  *FileServer `json:"server,omitempty"`
}

// MountKind distinguishes mounts by how they are restored.
type MountKind string

// The kinds of mounts.
const (
	MountBind    MountKind = "bind"     // of Source in the parent container, with the mounts below it
	MountBindOwn MountKind = "bind-own" // of Source in the same container
	MountFlags   MountKind = "flags"    // it is there already, with other flags
	MountNew     MountKind = "new"      // a file system of Type with Options and Files
	MountCopy    MountKind = "copy"     // Files[0], a file that has no other name
	MountServed  MountKind = "served"   // Server mounts it
)

// MountFile is a file, directory or link whose contents are in the manifest.
type MountFile struct {
	Path    string `json:"path"` // relative to the mount point
	Mode    uint32 `json:"mode"` // st_mode
	MtimeNS int64  `json:"mtime_ns"`
	Data    []byte `json:"data,omitempty"` // of a link: its target
}

// FileServer is a process that serves a read-only container image through FUSE. It has no state worth
// saving, so a restart runs its command again.
type FileServer struct {
	PID      int      `json:"pid"`
	PPID     int      `json:"ppid"`
	OwnGroup bool     `json:"own_group,omitempty"` // it leads a process group
	Exe      string   `json:"exe"`
	Args     []string `json:"args"`
	Env      []string `json:"env"`
	FDs      []FD     `json:"fds"` // those that it was started with
}

// ContainerPrefix precedes the path of a file that the pod's file tree does not have.
const ContainerPrefix = "container:"

// ContainerOnly reports whether a path of an image has ContainerPrefix.
func ContainerOnly(path string) bool { return strings.HasPrefix(path, ContainerPrefix) }

// mounts lists the mounts of all containers.
func (m *Manifest) mounts() (all []*Mount) {
	for _, c := range m.Containers {
		for i := range c.Mounts {
			all = append(all, &c.Mounts[i])
		}
	}
	return all
}

// cloneContainers makes m the only owner of the names in its containers.
func (m *Manifest) cloneContainers() {
	m.Containers = slices.Clone(m.Containers)
	for i := range m.Containers {
		m.Containers[i].Mounts = slices.Clone(m.Containers[i].Mounts)
	}
	for _, v := range m.mounts() {
		v.Files, v.Server = slices.Clone(v.Files), clone(v.Server)
		if s := v.Server; s != nil {
			s.Args, s.Env = slices.Clone(s.Args), slices.Clone(s.Env)
		}
	}
}

// renameInside follows the renaming of a directory of the pod in the paths that are valid inside containers.
func (m *Manifest) renameInside(from, to string) {
	way, err := filepath.Rel(from, to)
	follow := func(path string, inside *string) {
		if err != nil || !job.Within(path, []string{from}) {
			return
		}
		rest := path[len(from):]
		dir, ok := strings.CutSuffix(*inside, rest)
		bound := func(v *Mount) bool { // a mount point keeps its name when its source is renamed
			return job.Within(v.Point, []string{dir}) && job.Within(*inside, []string{v.Point})
		}
		if ok && dir != "" && !slices.ContainsFunc(m.mounts(), bound) {
			*inside = filepath.Join(dir, way) + rest
		}
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		follow(p.Cwd, &p.CwdInside)
		follow(p.Exe.Path, &p.Exe.Inside)
		for k := range p.Maps {
			if f := p.Maps[k].File; f != nil {
				follow(f.Path, &f.Inside)
			}
		}
	}
	for i := range m.Descriptions {
		if f := m.Descriptions[i].File; f != nil {
			follow(f.Path, &f.Inside)
		}
	}
}

// containerNames lists the names that are valid inside containers.
func (m *Manifest) containerNames() (all []*string) {
	for _, v := range m.mounts() {
		all = append(all, &v.Point, &v.Options)
		for i := range v.Files {
			all = append(all, &v.Files[i].Path)
		}
		if s := v.Server; s != nil {
			all = append(all, &s.Exe)
			for _, words := range [][]string{s.Args, s.Env} {
				for i := range words {
					all = append(all, &words[i])
				}
			}
		}
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		all = append(all, &p.CwdInside, &p.Exe.Inside)
		for k := range p.Maps {
			if f := p.Maps[k].File; f != nil {
				all = append(all, &f.Inside)
			}
		}
	}
	for i := range m.Descriptions {
		if f := m.Descriptions[i].File; f != nil {
			all = append(all, &f.Inside)
		}
	}
	return all
}

func (m *Manifest) validateContainers() error {
	unknown := func(id int) bool { return id < 0 || id > len(m.Containers) }
	if slices.ContainsFunc(m.Processes, func(p Process) bool { return unknown(p.Container) }) ||
		slices.ContainsFunc(m.Descriptions, func(d Description) bool {
			return unknown(d.Container) || d.Container != 0 && d.File == nil && d.Kind != FDNamespace
		}) {
		return fmt.Errorf("%w: a container is missing", ErrCorrupt)
	}
	for i, c := range m.Containers {
		if c.Parent < 0 || c.Parent > i || !slices.ContainsFunc(m.Processes, func(p Process) bool { return p.Container == i+1 && p.Exited == nil }) {
			return fmt.Errorf("%w: container %d has no parent or no process", ErrCorrupt, i+1)
		}
	}
	for _, v := range m.mounts() {
		if v.Kind == MountCopy && len(v.Files) != 1 || v.Kind == MountServed && v.Server == nil ||
			slices.ContainsFunc(v.Files, func(f MountFile) bool { return !filepath.IsLocal(f.Path) }) {
			return fmt.Errorf("%w: mount %s", ErrCorrupt, v.Point)
		}
	}
	return nil
}
