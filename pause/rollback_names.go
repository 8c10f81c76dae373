package pause

import (
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
)

// Processes keep their directory when it is renamed, and their code when it is rebuilt. Before a rollback the
// snapshot is given the names that these have by then.

// identifyDirs records the working directories of the captured processes.
func (s *snapshot) identifyDirs(root string) {
	var working []string
	for _, c := range s.procs {
		working = append(working, c.image.Cwd)
	}
	s.dirs = process.IdentifyDirs(root, working)
}

// followDirs updates the paths below directories that were renamed.
func (s *snapshot) followDirs(root string) {
	m, renamed := process.FollowDirs(root, s.state(), nil)
	if len(renamed) == 0 {
		return
	}
	s.descs, s.places, s.deleted, s.dirs, s.inputs = m.Descriptions, m.Places, m.Deleted, m.Dirs, m.Inputs
	for i, c := range s.procs {
		c.image = m.Processes[i]
	}
	for i, o := range s.objects {
		o.Name = m.Objects[i].Name
	}
}

// followNames brings the names of the snapshot up to date, once files are rolled back.
func (rb *podRollback) followNames() {
	for _, c := range rb.snap.procs {
		if err := rb.mapped.FollowCode(rb.group.Known(c.pid).Frozen, &c.image); err != nil {
			rb.lost.add(c.rank, err)
		}
	}
	rb.snap.followDirs(rb.snap.root(rb.group))
}

// state returns what the snapshot has of a manifest.
func (s *snapshot) state() *image.Manifest {
	m := &image.Manifest{Descriptions: s.descs, Places: s.places, Deleted: s.deleted, Dirs: s.dirs, Inputs: s.inputs}
	for _, c := range s.procs {
		m.Processes = append(m.Processes, c.image)
	}
	for _, o := range s.objects {
		m.Objects = append(m.Objects, o.Object)
	}
	return m
}
