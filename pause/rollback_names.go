package pause

import (
	"bytes"
	"encoding/hex"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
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
	m := &image.Manifest{Descriptions: s.descs, Places: s.places, Deleted: s.deleted, Dirs: s.dirs, Inputs: s.inputs}
	for _, c := range s.procs {
		m.Processes = append(m.Processes, c.image)
	}
	for _, o := range s.objects {
		m.Objects = append(m.Objects, o.Object)
	}
	m, renamed := process.FollowDirs(root, m, nil)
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

// followCode updates the paths of programs and libraries that the process has kept mapped while they were
// replaced. Inode numbers are reused, so the build-id in memory has to be that of the epoch, too.
func (c *captured) followCode(f *proc.Frozen, files *identities) error {
	live, err := f.Maps()
	if err != nil {
		return err
	}
	for i := range live {
		l := &live[i]
		if l.Ino == 0 || l.Offset != 0 {
			continue
		}
		isOld := func(v image.Mapping) bool {
			return v.Kind == image.MapPrivate && v.Object == 0 && v.File.Ino == l.Ino && v.File.Path != process.MappedName(l)
		}
		first := slices.IndexFunc(c.image.Maps, func(v image.Mapping) bool { return v.Start == l.Start && isOld(v) })
		if first < 0 {
			continue
		}
		now, header := *c.image.Maps[first].File, make([]byte, pageSize)
		now.BuildID = files.buildID(&now)
		id, err := hex.DecodeString(now.BuildID)
		if err != nil || len(id) == 0 || f.ReadForce(l.Start, header) != nil || !bytes.Contains(header, id) {
			continue // the rollback refuses it by name
		}
		old := now.Path
		now.Path = process.MappedName(l)
		c.image.Maps = slices.Clone(c.image.Maps)
		for k, v := range c.image.Maps {
			if isOld(v) && v.File.Path == old {
				c.image.Maps[k].File = &now
			}
		}
	}
	return nil
}

// buildID returns the build-id that a mapped file had when an image was written, "" if none is known.
func (x *identities) buildID(f *image.MappedFile) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	if k := x.known[f.Path].file; f.BuildID == "" && k.Ino == f.Ino && k.Birth == f.Birth {
		return k.BuildID
	}
	return f.BuildID
}

// followNames brings the names of the snapshot up to date, once files are rolled back.
func (rb *podRollback) followNames() {
	for _, c := range rb.snap.procs {
		if err := c.followCode(rb.group.Known(c.pid).Frozen, rb.mapped); err != nil {
			rb.lost.add(c.rank, err)
		}
	}
	rb.snap.followDirs(rb.snap.root(rb.group))
}
