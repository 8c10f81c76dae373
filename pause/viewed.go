package pause

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
)

// A private mapping of a deleted file usually comes back as anonymous memory. That is
// wrong while the program can still write to the file, since pages that it has not written
// through the mapping show what the file has. Such a mapping is one of the file's object.

// writes reports whether the program can write what the private mapping m shows: by a
// descriptor, or by a shared one among maps that covers it.
func (t *fileTable) writes(m *proc.Map, maps []proc.Map) bool {
	return slices.ContainsFunc(t.descs, func(d *description) bool {
		st := &d.holders[0].stat
		return (d.id.kind == image.FDFile || d.id.kind == image.FDMemfd) && st.Dev == m.Dev && st.Ino == m.Ino &&
			st.Nlink == 0 && d.id.mode&unix.O_ACCMODE != unix.O_RDONLY
	}) || slices.ContainsFunc(maps, func(s proc.Map) bool {
		return s.Shared && s.Dev == m.Dev && s.Ino == m.Ino && s.Prot&unix.PROT_WRITE != 0 &&
			s.Offset <= m.Offset && m.Offset+m.Len() <= s.Offset+s.Len()
	})
}

// viewObjects gives these mappings their objects.
func viewObjects(snap *snapshot, byKey map[fileKey]int) {
	for _, c := range snap.procs {
		for i := range c.image.Maps {
			if v := &c.image.Maps[i]; v.Kind == image.MapPrivate && v.Gone != nil {
				v.Object, v.File, v.Gone = byKey[fileKey{v.Gone.Dev, v.Gone.Ino}], v.Gone, nil
			}
		}
	}
}

// views reports whether the epoch has such a mapping at addr.
func (c *captured) views(addr uint64) bool {
	return slices.ContainsFunc(c.image.Maps, func(v image.Mapping) bool { return v.Object != 0 && v.Start <= addr && addr < v.End })
}
