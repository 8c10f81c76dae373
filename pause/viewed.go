package pause

import (
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/state/fdkind"
)

// A private mapping of a deleted file usually comes back as anonymous memory. That is wrong while the
// program can still write to the file, because pages not written through the mapping show the file's
// current contents. Such a mapping is recorded as a mapping of the file's object.

// viewObjects links the private mappings of deleted files that are writable or executed to their objects.
func viewObjects(snap *snapshot, byKey map[fdkind.FileKey]int) {
	for _, c := range snap.procs {
		for i := range c.image.Maps {
			if v := &c.image.Maps[i]; v.Kind == image.MapPrivate && v.Gone != nil {
				v.Object, v.File, v.Gone = byKey[fdkind.FileKey{Dev: v.Gone.Dev, Ino: v.Gone.Ino}], v.Gone, nil
			}
		}
	}
}
