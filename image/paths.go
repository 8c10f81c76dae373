package image

import (
	"slices"

	"github.com/lampause/lampause/job"
)

// CloneFiles returns a copy of m in which everything that describes a file may be changed. The rest,
// such as the threads, is shared with m.
func (m *Manifest) CloneFiles() *Manifest {
	c := *m
	c.Processes, c.Descriptions, c.Objects = slices.Clone(m.Processes), slices.Clone(m.Descriptions), slices.Clone(m.Objects)
	c.Places, c.Deleted = slices.Clone(m.Places), slices.Clone(m.Deleted)
	c.Inputs, c.Helpers, c.Dirs = slices.Clone(m.Inputs), slices.Clone(m.Helpers), slices.Clone(m.Dirs)
	c.cloneContainers()
	for i := range c.Processes {
		p := &c.Processes[i]
		p.Maps, p.Leases = slices.Clone(p.Maps), slices.Clone(p.Leases)
		for k := range p.Maps {
			p.Maps[k].File = clone(p.Maps[k].File)
		}
	}
	for i := range c.Descriptions {
		d := &c.Descriptions[i]
		d.File, d.Unix, d.Watches = clone(d.File), clone(d.Unix), slices.Clone(d.Watches)
	}
	return &c
}

func clone[T any](p *T) *T {
	if p == nil {
		return nil
	}
	c := *p
	return &c
}

// Renamed returns a copy of m in which all that was in the directory from is in the directory to.
func (m *Manifest) Renamed(from, to string) *Manifest {
	c := m.CloneFiles()
	c.renameInside(from, to)
	for _, path := range c.paths() {
		if job.Within(*path, []string{from}) {
			*path = to + (*path)[len(from):]
		}
	}
	return c
}

// paths lists the fields by which a restore finds files.
func (m *Manifest) paths() (all []*string) {
	for i := range m.Processes {
		p := &m.Processes[i]
		all = append(all, &p.Cwd, &p.Root, &p.Exe.Path)
		for k := range p.Maps {
			if f := p.Maps[k].File; f != nil {
				all = append(all, &f.Path)
			}
		}
		for k := range p.Leases {
			all = append(all, &p.Leases[k].Path)
		}
	}
	for i := range m.Descriptions {
		d := &m.Descriptions[i]
		all = append(all, &d.Path)
		if d.File != nil {
			all = append(all, &d.File.Path)
		}
		if d.Unix != nil {
			all = append(all, &d.Unix.NameDir)
		}
		for k := range d.Watches {
			all = append(all, &d.Watches[k].Path)
		}
	}
	for i := range m.Objects {
		all = append(all, &m.Objects[i].Name)
		if m.Objects[i].SharedPath != "" {
			all = append(all, &m.Objects[i].SharedPath)
		}
	}
	for i := range m.Places {
		all = append(all, &m.Places[i].Path)
	}
	for i := range m.Deleted {
		all = append(all, &m.Deleted[i].Path)
	}
	for i := range m.Inputs {
		all = append(all, &m.Inputs[i].Path)
	}
	for i := range m.Helpers {
		all = append(all, &m.Helpers[i].Path)
	}
	for _, v := range m.mounts() {
		all = append(all, &v.Source)
	}
	for i := range m.Dirs {
		all = append(all, &m.Dirs[i].Path)
	}
	return all
}
