package snapshot

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/identity"
	"github.com/lampause/lampause/process/socket"
)

// Adopt builds the snapshot of a pod that was rebuilt from r; built says that it
// has not run since.
func Adopt(g *tree.Tree, r *image.Reader, rec *socket.Record, built bool) (*Snapshot, error) {
	m := r.Manifest()
	identity.Complete(m)
	s := &Snapshot{Tree: g, Memory: &memory.Epoch{}, Shared: *m, Record: rec, inputs: m.Inputs}
	s.Shared.Descriptions = slices.Clone(m.Descriptions)
	pids, err := g.InnerPIDs()
	if err != nil {
		return nil, err
	}
	for i := range m.Processes {
		im := m.Processes[i]
		c := &Process{Image: im, PID: pids[im.PID]}
		c.Rank, _ = m.RankOf(im.PID)
		if c.PID == 0 {
			return nil, fmt.Errorf("process %d of the image is not there any more", im.PID)
		}
		pr, err := r.Process(im.PID)
		if err != nil {
			return nil, err
		}
		c.Pages = memory.FromImage(pr)
		s.Procs = append(s.Procs, c)
	}
	for i := range m.Objects {
		pr, err := r.Object(i + 1)
		if err != nil {
			return nil, err
		}
		s.Objects = append(s.Objects, &object.Object{Object: m.Objects[i], Pages: memory.FromImage(pr)})
	}
	if len(m.Containers) > 0 { // it is never rolled back in place
		outer, err := g.Outer()
		s.root = procfs.Root(outer)
		return s, err
	}
	if err := s.adoptFiles(built); err != nil {
		return nil, err
	}
	if built {
		s.Shared.Places = withLiveLinks(s.liveRoot(), m.Places)
	}
	s.adoptSysV()
	s.adoptStreams()
	return s, nil
}

// withLiveLinks returns places with the symbolic links that the tree root has. A restore keeps those that it finds,
// such as the ssh of a new pod, which leads to the lampause of its node.
func withLiveLinks(root string, places []image.Place) []image.Place {
	places = slices.Clone(places)
	for i, at := range places {
		if at.Link == "" {
			continue
		}
		if link, err := os.Readlink(root + at.Path); err == nil {
			places[i].Link = link
		}
	}
	return places
}

// adoptFiles matches the epoch's files with the live files. Processes that were just built have all of them
// open. Processes that ran on may have other files open by now, so only objects are looked for then.
func (s *Snapshot) adoptFiles(built bool) error {
	live, err := tree.Gather(s.Procs, func(c *Process) ([]procfs.Map, error) { return procfs.Maps(c.PID) })
	if err != nil {
		return err
	}
	for i, c := range s.Procs {
		if err := s.adoptMaps(c, live[i], built); err != nil {
			return err
		}
		for _, fd := range c.Image.FDs {
			d := &s.Shared.Descriptions[fd.Desc-1]
			if d.File == nil || d.Object == 0 && !built {
				continue
			}
			if err := s.adoptFile(c, fd.Num, d, built); err != nil {
				return fmt.Errorf("adopt: process %d descriptor %d: %w", c.PID, fd.Num, err)
			}
		}
	}
	return nil
}

// adoptFile examines one descriptor. It holds the file open, because the process may be running and close it.
func (s *Snapshot) adoptFile(c *Process, num int, d *image.Description, built bool) error {
	fd, err := unix.Open(procfs.FDPath(c.PID, num), unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) && !built {
		return nil // closed since
	}
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // nothing is read through it
	if !built && !s.isObject(c, procfs.OwnFD(fd), d) {
		return nil // something else by now
	}
	return s.NowIs(d, procfs.OwnFD(fd))
}

func (s *Snapshot) adoptMaps(c *Process, live []procfs.Map, built bool) error {
	c.Image.Maps = slices.Clone(c.Image.Maps)
	for i := range c.Image.Maps {
		v := &c.Image.Maps[i]
		if o := v.Object; o != 0 && v.File != nil && !built && s.Objects[o-1].Key == (fdkind.FileKey{}) {
			s.Objects[o-1].Key = fdkind.FileKey{Dev: v.File.Dev, Ino: v.File.Ino} // of a file that may be unmapped by now
		}
		k := slices.IndexFunc(live, func(m procfs.Map) bool { return m.Start <= v.Start && v.Start < m.End })
		switch {
		case k < 0 || v.Object != 0 && v.Shared != live[k].Shared || v.Object != 0 && !mapsObject(&live[k], s.Objects[v.Object-1]):
		case v.Object != 0:
			v.File = &image.MappedFile{Path: live[k].Path, Dev: live[k].Dev, Ino: live[k].Ino}
			s.Objects[v.Object-1].Key = fdkind.FileKey{Dev: live[k].Dev, Ino: live[k].Ino}
		case built && v.File != nil:
			f := *v.File
			f.Path, f.Dev, f.Ino = process.MappedName(&live[k]), live[k].Dev, live[k].Ino
			v.File = &f
		}
	}
	if !built {
		return nil
	}
	return s.births.note(c.PID, c.Image.Maps)
}

// mapsObject reports whether m can be the mapping of o. A file with another name was mapped after the
// epoch and must not be written to.
func mapsObject(m *procfs.Map, o *object.Object) bool {
	now, why := process.Describe(m)
	return why == "" && (now.Kind == image.MapObject || now.Gone != nil || m.Shared && m.Path == o.Name)
}

// NowIs records the file at path as the file of d from now on.
func (s *Snapshot) NowIs(d *image.Description, path string) error {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return err
	}
	birth, err := image.Birth(path)
	if err != nil {
		return err
	}
	f := *d.File
	f.Dev, f.Ino, f.Birth = st.Dev, st.Ino, birth
	d.File = &f
	if d.Object != 0 {
		s.Objects[d.Object-1].Key = fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
	}
	return nil
}

// isObject reports whether path, which stands for a descriptor, leads to the object
// of d: the process may have run on since it was rebuilt.
func (s *Snapshot) isObject(c *Process, path string, d *image.Description) bool {
	if same, err := d.File.IsAt(path); err != nil || same {
		return same
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return false
	}
	o := s.Objects[d.Object-1]
	switch o.Kind {
	case image.ObjectMemfd:
		link, err := os.Readlink(path)
		return err == nil && strings.HasPrefix(link, "/memfd:")
	case image.ObjectDeleted:
		return st.Nlink == 0
	case image.ObjectMapped, image.ObjectShm:
		return object.Leads(procfs.Root(c.PID), o.Name, &st)
	}
	return false
}
