package rollback

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// undoFiles calls Options.Undo, and binds each named object to the file that has got its name back. An adopted snapshot
// finds objects by name, so it may have taken a newer file for one, such as the successor of a rotated log.
func (rb *Rollback) undoFiles(ctx context.Context) error {
	if rb.cfg.Undo == nil {
		return nil
	}
	before := rb.lookUpObjects()
	if err := rb.cfg.Undo(ctx); err != nil {
		return err
	}
	for id, ino := range rb.lookUpObjects() {
		o := rb.snap.Objects[id-1]
		if ino == before[id] || ino == o.Key.Ino || !rb.undone(o.Name) {
			continue
		}
		if err := rb.rebindObject(id, ino); err != nil {
			return fmt.Errorf("%s: %w", o.Name, err)
		}
	}
	return nil
}

// lookUpObjects returns, by object, the inode number of the regular file that has the object's name.
func (rb *Rollback) lookUpObjects() map[int]uint64 {
	inodes, root := map[int]uint64{}, rb.snap.Root()
	for i, o := range rb.snap.Objects {
		var st unix.Stat_t
		named := o.Kind == image.ObjectShm || o.Kind == image.ObjectMapped
		if named && unix.Lstat(root+o.Name, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG {
			inodes[i+1] = st.Ino
		}
	}
	return inodes
}

// rebindObject makes the mappings and descriptions of an object refer to the file that has its name, with the inode ino.
func (rb *Rollback) rebindObject(id int, ino uint64) error {
	o := rb.snap.Objects[id-1]
	o.Key.Ino = ino
	for _, c := range rb.snap.Procs {
		for i := range c.Image.Maps {
			if v := &c.Image.Maps[i]; v.Object == id {
				v.File = &image.MappedFile{Path: o.Name, Dev: v.File.Dev, Ino: ino}
			}
		}
	}
	for i := range rb.snap.Shared.Descriptions {
		if d := &rb.snap.Shared.Descriptions[i]; d.Object == id {
			if err := rb.snap.NowIs(d, rb.snap.Root()+o.Name); err != nil {
				return err
			}
		}
	}
	return nil
}
