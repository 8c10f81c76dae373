package pause

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
)

// A private mapping of a deleted file usually comes back as anonymous memory. That is wrong while the
// program can still write to the file, because pages not written through the mapping show the file's
// current contents. Such a mapping is recorded as a mapping of the file's object.

// noteNameless notes the deleted files that are open for writing. Mappings are examined while
// descriptors in flight are still being added to the table, so that code cannot read the table itself.
func (t *fileTable) noteNameless() {
	t.nameless = map[fileKey]bool{}
	for _, d := range t.descs {
		st := &d.holders[0].stat
		if (d.Kind == image.FDFile || d.Kind == image.FDMemfd) && st.Nlink == 0 && d.id.mode&unix.O_ACCMODE != unix.O_RDONLY {
			t.nameless[fileKey{st.Dev, st.Ino}] = true
		}
	}
}

// writes reports whether the program can write what the private mapping m shows: through a descriptor,
// or through a shared mapping in maps that covers it.
func (t *fileTable) writes(m *proc.Map, maps []proc.Map) bool {
	return t.nameless[fileKey{m.Dev, m.Ino}] || slices.ContainsFunc(maps, func(s proc.Map) bool {
		return s.Shared && s.Dev == m.Dev && s.Ino == m.Ino && s.Prot&unix.PROT_WRITE != 0 &&
			s.Offset <= m.Offset && m.Offset+m.Len() <= s.Offset+s.Len()
	})
}

// viewObjects links the private mappings of deleted files that are writable or executed to their objects.
func viewObjects(snap *snapshot, byKey map[fileKey]int) {
	for _, c := range snap.procs {
		for i := range c.image.Maps {
			if v := &c.image.Maps[i]; v.Kind == image.MapPrivate && v.Gone != nil {
				v.Object, v.File, v.Gone = byKey[fileKey{v.Gone.Dev, v.Gone.Ino}], v.Gone, nil
			}
		}
	}
}
