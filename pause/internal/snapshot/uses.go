package snapshot

import "github.com/lampause/lampause/image"

// Uses is what refers to one object.
type Uses struct {
	Descs []int // indexes into Shared.Descriptions
	Maps  []MappingOf
	Procs []*Process // that have it open or mapped
}

// MappingOf is a mapping with its process.
type MappingOf struct {
	*image.Mapping
	Proc *Process
}

// IndexUses returns the uses of all objects, by id.
func (s *Snapshot) IndexUses() []Uses {
	all := make([]Uses, len(s.Objects)+1)
	for i := range s.Shared.Descriptions {
		if id := s.Shared.Descriptions[i].Object; id != 0 {
			all[id].Descs = append(all[id].Descs, i)
		}
	}
	for _, c := range s.Procs {
		addUser := func(u *Uses) {
			if len(u.Procs) == 0 || u.Procs[len(u.Procs)-1] != c {
				u.Procs = append(u.Procs, c)
			}
		}
		for i := range c.Image.Maps {
			if v := &c.Image.Maps[i]; v.Object != 0 {
				all[v.Object].Maps = append(all[v.Object].Maps, MappingOf{v, c})
				addUser(&all[v.Object])
			}
		}
		for _, fd := range c.Image.FDs {
			if id := s.Shared.Descriptions[fd.Desc-1].Object; id != 0 {
				addUser(&all[id])
			}
		}
	}
	return all
}
