package pause

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/process"
)

// adoptFiles matches the epoch's files with the live files. Processes that were just built have all of them
// open. Processes that ran on may have other files open by now, so only objects are looked for then.
func (s *snapshot) adoptFiles(built bool) error {
	for _, c := range s.procs {
		if err := s.adoptMaps(c, built); err != nil {
			return err
		}
		for _, fd := range c.image.FDs {
			d := &s.descs[fd.Desc-1]
			if d.File == nil || d.Object == 0 && !built {
				continue
			}
			if err := s.adoptFile(c, fd.Num, d, built); err != nil {
				return fmt.Errorf("adopt: process %d descriptor %d: %w", c.pid, fd.Num, err)
			}
		}
	}
	return nil
}

// adoptFile examines one descriptor. It holds the file open, because the process may be running and close it.
func (s *snapshot) adoptFile(c *captured, num int, d *image.Description, built bool) error {
	fd, err := unix.Open(fmt.Sprintf("/proc/%d/fd/%d", c.pid, num), unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) && !built {
		return nil // closed since
	}
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // nothing is read through it
	if !built && !s.isObject(c, self(fd), d) {
		return nil // something else by now
	}
	return s.nowIs(d, self(fd))
}

func (s *snapshot) adoptMaps(c *captured, built bool) error {
	live, err := proc.Maps(c.pid)
	if err != nil {
		return err
	}
	c.image.Maps = slices.Clone(c.image.Maps)
	for i := range c.image.Maps {
		v := &c.image.Maps[i]
		if o := v.Object; o != 0 && v.File != nil && !built && s.objects[o-1].key == (fdkind.FileKey{}) {
			s.objects[o-1].key = fdkind.FileKey{Dev: v.File.Dev, Ino: v.File.Ino} // of a file that may be unmapped by now
		}
		k := slices.IndexFunc(live, func(m proc.Map) bool { return m.Start <= v.Start && v.Start < m.End })
		switch {
		case k < 0 || v.Object != 0 && v.Shared != live[k].Shared || v.Object != 0 && !mapsObject(&live[k], s.objects[v.Object-1]):
		case v.Object != 0:
			v.File = &image.MappedFile{Path: live[k].Path, Dev: live[k].Dev, Ino: live[k].Ino}
			s.objects[v.Object-1].key = fdkind.FileKey{Dev: live[k].Dev, Ino: live[k].Ino}
		case built && v.File != nil:
			f := *v.File
			f.Path, f.Dev, f.Ino = process.MappedName(&live[k]), live[k].Dev, live[k].Ino
			v.File = &f
		}
	}
	if !built {
		return nil
	}
	return noteBirths(c.pid, c.image.Maps)
}

// mapsObject reports whether m can be the mapping of o. A file with another name was mapped after the
// epoch and must not be written to.
func mapsObject(m *proc.Map, o *object) bool {
	now, why := process.Describe(m)
	return why == "" && (now.Kind == image.MapObject || now.Gone != nil || m.Shared && m.Path == o.Name)
}

// nowIs records the file at path as the file of d from now on.
func (s *snapshot) nowIs(d *image.Description, path string) error {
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
		s.objects[d.Object-1].key = fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}
	}
	return nil
}

// isObject reports whether path, which stands for a descriptor, leads to the object
// of d: the process may have run on since it was rebuilt.
func (s *snapshot) isObject(c *captured, path string, d *image.Description) bool {
	if same, err := d.File.IsAt(path); err != nil || same {
		return same
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return false
	}
	o := s.objects[d.Object-1]
	switch o.Kind {
	case image.ObjectMemfd:
		link, err := os.Readlink(path)
		return err == nil && strings.HasPrefix(link, "/memfd:")
	case image.ObjectDeleted:
		return st.Nlink == 0
	case image.ObjectMapped, image.ObjectShm:
		return leads(proc.Root(c.pid), o.Name, &st)
	}
	return false
}
